"""Read a RayService with its RayClusters, pods and Events from Kubernetes, and parse them into one `Service` snapshot.

The *active* cluster serves the traffic, and a *pending* one is starting to replace it. A *pool* is a KubeRay worker group.
The supervisor (`aiprod.kubernetes.supervisor`) manages upgrades, and stores its state in the annotations that are named below.
"""

import json
import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime, timedelta
from urllib.parse import quote

import yaml

from aiprod.capacity.pools import POOL_LABEL as POOL
from aiprod.kubernetes.cluster.api_server import ApiServer, KubernetesError, Object, read_quantity
from aiprod.kubernetes.cluster.causes import cause_in
from aiprod.kubernetes.overlay.pods import API_LABEL, DOWNLOAD_ANNOTATION, GPU
from deployments.head.unplaced import matches

HEAD = "head"  # the `pool` of a head pod
NO_MAXIMUM = 2**31 - 1  # KubeRay's default for `maxReplicas`
FAILURE_STATUSES = ("DEPLOY_FAILED", "UNHEALTHY")  # Serve's statuses that mean failure
SPEC_HASH_ANNOTATION = "ray.io/hash-without-replicas-and-workers-to-delete"  # KubeRay's annotation with the hash of a cluster's spec

# Annotations that the supervisor puts on a RayCluster.
DRAINED_ANNOTATION = "aiprod-drained"  # the cluster was drained: it was told to claim no more jobs
RECOVERING = "undone"  # the value of DRAINED_ANNOTATION after the drain was undone, while the cluster's stages load again
# The supervisor has given up on starting this cluster, because it lacks weights or makes no progress.
# The value identifies the RayService's spec and progress deadline (DEADLINE_ANNOTATION, below) at that time.
# When the user changes either, the value is out of date, and the cluster gets another chance.
GIVEN_UP_ANNOTATION = "aiprod-hopeless"
# What the cluster was waiting for when it was given up. This is recorded because the pods that show the cause are deleted later.
CAUSE_ANNOTATION = "aiprod-waited-for"
LOST_ANNOTATION = "aiprod-lost"  # the cluster has lost Ray's state, and must be replaced

DEADLINE_ANNOTATION = "aiprod-progress-deadline-seconds"  # the user's annotation on the RayService: how long an upgrade may stall
DEADLINE_SECONDS = 600  # the default of DEADLINE_ANNOTATION, as for a Kubernetes Deployment
OWN_PODS_SELECTOR = "app.kubernetes.io/part-of=aiprod,ray.io/cluster"  # the label selector for the pods of AIPROD's Ray clusters
SERVE_LABEL = "ray.io/serve"  # the label by which the Kubernetes Service selects pods; KubeRay puts it on every worker
# A scheduling gate: Kubernetes does not schedule a pod that has it. The supervisor puts it on a cluster's pools, so
# that their new pods do not take the GPUs that are being handed to another cluster.
HANDOVER_GATE = {"name": "aiprod-handover"}
STARTING_REASONS = ("ContainerCreating", "PodInitializing")  # the reasons for which a container waits during a normal start
SCHEDULER_SUFFIX = re.compile(r"\.? (no new claims to deallocate|preemption: ).*", re.DOTALL)  # the irrelevant end of a scheduler's message
WAITING_PREFIX = "waits:"  # the prefix of `Pod.problem` for a pod that cannot start
OVERDUE_AFTER = timedelta(minutes=1)  # a pod that still exists this long after its grace period is overdue
# These fields of a worker group can change in a running cluster, without KubeRay starting a new cluster.
IN_PLACE_FIELDS = ("replicas", "minReplicas", "maxReplicas", "tolerations")
RESOURCE_UNITS = {GPU: 1, "memory": 1, "cpu": 1000}  # the counted resources, with factors that give whole numbers: GPUs, bytes, millicores

Resources = Counter[str]  # the amount of each resource of RESOURCE_UNITS


@dataclass(frozen=True)
class Pod:
    """A pod of a Ray cluster. For any other pod, `pool` and `cluster` are empty.

    waits_for    why a container is waiting, or why the pod cannot be scheduled
    container    the name of Ray's container, which KubeRay takes to be the first
    ended        the reason for each container that has ended with an error
    has_started  whether Ray's container has passed its startup probe
    has_api      whether the pod belongs to the pool of the ingress and the dispatcher
    is_gated     whether a scheduling gate holds the pod back
    is_overdue   whether the pod outlives its grace period, as on a lost node
    takes_calls  whether the Kubernetes Service may send requests to the pod
    placement    a key that is equal for pods that select the same nodes
    requests     the memory and CPUs that the pod reserves on its node
    """

    name: str
    pool: str
    cluster: str
    phase: str | None
    is_ready: bool
    restarts: int
    node: str | None
    waits_for: str | None
    container: str
    ended: Mapping[str, str] = field(default_factory=dict[str, str])
    has_started: bool = True
    has_api: bool = False
    address: str | None = None
    gpus: int = 0
    placement: str = ""
    is_gated: bool = False
    takes_calls: bool = True
    is_overdue: bool = False
    requests: Mapping[str, int] = field(default_factory=dict[str, int])

    @property
    def is_terminating(self) -> bool:
        return self.phase == "Terminating"

    @property
    def holds_gpus(self) -> bool:
        return bool(self.gpus and self.node) and self.phase not in ("Succeeded", "Failed") and not self.is_overdue

    @property
    def resources(self) -> Resources:
        return Resources({**self.requests, GPU: self.gpus})

    @property
    def unmet_requests(self) -> Resources:
        """The resources that an unscheduled GPU pod requests, and that the scheduler reports as insufficient."""
        if self.node or self.is_terminating or not self.gpus:
            return Resources()
        return Resources(
            {name: max(self.resources[name], 1) for name in RESOURCE_UNITS if f"Insufficient {name}" in (self.waits_for or "")}
        )

    @property
    def problem(self) -> str | None:
        """What keeps the pod from running, or None if it is running, starting or ending normally."""
        if self.is_terminating or self.is_gated:
            return None
        if self.ended:
            return "; ".join(f"container {name} has ended: {why}" for name, why in self.ended.items())
        return None if self.waits_for in (None, *STARTING_REASONS) else f"{WAITING_PREFIX} {SCHEDULER_SUFFIX.sub('', self.waits_for)}"

    def shares_nodes_with(self, other: "Pod") -> bool:
        return self.pool == other.pool or self.placement == other.placement


@dataclass(frozen=True)
class Pool:
    """A worker group, of a RayService or of a RayCluster. `gates` are the scheduling gates of its new pods."""

    name: str
    desired: int
    minimum: int
    maximum: int
    tolerations: Sequence[Object]
    gpus: int = 0
    gates: Sequence[Object] = ()
    placement: str = ""

    def suits(self, pod: Pod) -> bool:
        """Return whether a pod of another cluster can use this pool's GPUs."""
        return bool(self.gpus) and (self.name == pod.pool or self.placement == pod.placement)


@dataclass(frozen=True)
class State:
    """What Serve says of an application, or of one of its deployments."""

    application: str
    deployment: str
    status: str
    message: str

    def __str__(self) -> str:
        return f"{self.name} is {self.status}" + f": {cause_in(self.message)}" * bool(self.message)

    @property
    def name(self) -> str:
        return f"{self.application} {self.deployment}".strip()


@dataclass(frozen=True)
class Cluster:
    """A RayCluster of the service. KubeRay names it before it exists; until then it has no pools and no `digest`."""

    name: str
    applications: Object  # as KubeRay writes them
    pools: Sequence[Pool]
    digest: str | None = None
    is_drained: bool = False
    is_recovering: bool = False
    is_hopeless: bool = False
    is_deleted: bool = False
    is_lost: bool = False
    waited_for: str | None = None

    @property
    def has_failed(self) -> bool:
        return self.is_hopeless or any(state.status == "DEPLOY_FAILED" for state in self.states())

    @property
    def is_running(self) -> bool:
        return {state.status for state in self.states() if not state.deployment} == {"RUNNING"}

    @property
    def is_gated(self) -> bool:
        return any(HANDOVER_GATE in pool.gates for pool in self.pools)

    def states(self) -> Iterator[State]:
        """Yield the state of each application, followed by those of its deployments."""
        for application, facts in self.applications.items():
            for deployment, each in {"": facts, **(facts.get("serveDeploymentStatuses") or {})}.items():
                yield State(application, deployment, each.get("status", ""), each.get("message", ""))


@dataclass(frozen=True)
class Condition:
    status: str
    reason: str
    message: str


@dataclass(frozen=True)
class Event:
    """A warning about the service, one of its clusters or one of their pods. `version` changes when it happens again."""

    subject: str
    reason: str
    message: str
    version: str

    def __str__(self) -> str:
        return f"{self.subject}: {self.reason}: {self.message}"


@dataclass(frozen=True)
class Service:
    """A RayService.

    retiring  the clusters that were replaced or given up, and are not gone yet
    download  the Job that fetches its weights, named as in Events
    template  all of its spec whose change starts a new cluster
    nodes     the resources of its nodes, as far as they have been read
    """

    name: str
    namespace: str
    generation: int
    observed_generation: int
    updated_at: str | None
    is_suspended: bool
    conditions: Mapping[str, Condition]
    serve_config: str
    pools: Sequence[Pool]
    active: Cluster | None
    pending: Cluster | None
    retiring: Sequence[Cluster]
    pods: Sequence[Pod]
    download: str | None = None
    template: object = None
    progress_deadline_seconds: int = DEADLINE_SECONDS  # an upgrade without progress has failed after this long
    nodes: Mapping[str, Resources] = field(default_factory=dict[str, Resources])

    @property
    def attempt(self) -> str:
        """Changes with the spec and with the deadline. A cluster that was given up then gets another chance."""
        return _attempt(self.generation, self.progress_deadline_seconds)

    @property
    def ready(self) -> Condition:
        return self.conditions.get("Ready", Condition("Unknown", "", ""))

    @property
    def clusters(self) -> dict[str, Cluster]:
        """Those of the active and the pending cluster that there are, by their role."""
        return {role: cluster for role, cluster in {"active": self.active, "pending": self.pending}.items() if cluster}

    def pods_in(self, cluster: Cluster) -> list[Pod]:
        return [pod for pod in self.pods if pod.cluster == cluster.name]

    def deployments_of(self, stage: str) -> dict[tuple[str, str], str]:
        """Return application and name of each deployment that is or has a stage, of any model, with its selector of pools."""
        try:
            return {
                (application.get("name", "default"), deployment["name"]): deployment["ray_actor_options"]["label_selector"][POOL]
                for application in yaml.safe_load(self.serve_config)["applications"]
                for deployment in application.get("deployments") or []
                if stage in (deployment["name"], *application.get("args", {}).get("stages", ()))
            }
        except yaml.YAMLError, AttributeError, KeyError, TypeError:  # a broken config is a reason to read logs
            return {}

    def pools_of(self, stage: str) -> list[str]:
        """Return the pools in which the Serve config puts a stage or another deployment."""
        selectors = self.deployments_of(stage).values()
        return [pool.name for pool in self.pools if any(matches(pool.name, str(each)) for each in selectors)]


def ray_path(namespace: str, plural: str, name: str = "") -> str:
    """Return the path of one of KubeRay's objects, or of all of its kind."""
    return f"/apis/ray.io/v1/namespaces/{quote(namespace)}/{plural}/{quote(name)}".rstrip("/")


def annotations_of(annotated: Object) -> Mapping[str, str]:
    return annotated.get("metadata", {}).get("annotations") or {}


def read_service(server: ApiServer, *, namespace: str, name: str) -> Service:
    """Return a RayService with its clusters and their pods. Raises KubernetesError if there is none."""
    if service := find_service(server, namespace=namespace, name=name):
        return service
    raise KubernetesError(f"namespace {namespace} has no RayService {name}; create it with `aiprod k8s apply`")


def find_service(server: ApiServer, *, namespace: str, name: str) -> Service | None:
    """Return a RayService with its clusters and their pods, or None."""
    # The clusters first: one that KubeRay made after the service was read would pass for a retiring one.
    stored = {
        each["metadata"]["name"]: each for each in server.items(ray_path(namespace, "rayclusters"), labelSelector=cluster_selector(name))
    }
    found = server.find(ray_path(namespace, "rayservices", name))
    if found is None:
        return None
    spec = found.get("spec") or {}
    status = found.get("status") or {}
    active, pending = (_in_role(status.get(f"{role}ServiceStatus") or {}, stored) for role in ("active", "pending"))
    progress_deadline_seconds = _deadline_of(found)
    if pending and annotations_of(stored.get(pending.name, {})).get(GIVEN_UP_ANNOTATION) == _attempt(
        found["metadata"]["generation"], progress_deadline_seconds
    ):
        pending = replace(pending, is_hopeless=True)
    current = {cluster.name for cluster in (active, pending) if cluster}
    return Service(
        name=name,
        namespace=namespace,
        generation=found["metadata"]["generation"],
        observed_generation=status.get("observedGeneration", 0),
        updated_at=status.get("lastUpdateTime"),
        is_suspended=spec.get("suspend", False),
        conditions={each["type"]: Condition(each["status"], each["reason"], each["message"]) for each in status.get("conditions") or []},
        serve_config=spec.get("serveConfigV2", ""),
        pools=_pools(spec.get("rayClusterConfig") or {}),
        active=active,
        pending=pending,
        retiring=[_cluster(stored[name], {}) for name in sorted(stored.keys() - current)],
        pods=[pod for pod in read_pods(server, namespace=namespace) if pod.cluster in current or pod.cluster in stored],
        download=annotations_of(found).get(DOWNLOAD_ANNOTATION),
        template=_without_sizes(spec.get("rayClusterConfig")),
        progress_deadline_seconds=progress_deadline_seconds,
    )


def cluster_selector(name: str) -> str:
    """Return the label selector for a RayService's clusters."""
    return f"ray.io/originated-from-crd=RayService,ray.io/originated-from-cr-name={name}"


def read_node(server: ApiServer, name: str) -> Resources | None:
    """Return a node's allocatable resources, or None if the user may not read it."""
    try:
        node = server.find(f"/api/v1/nodes/{quote(name)}")
    except KubernetesError as error:
        if error.status == 403:
            return None
        raise
    return None if node is None else _resources(node["status"]["allocatable"])


def read_pods(server: ApiServer, *, namespace: str) -> list[Pod]:
    """Return the pods of all of AIPROD's Ray clusters in a namespace, the head of each first."""
    found = server.items(f"/api/v1/namespaces/{quote(namespace)}/pods", labelSelector=OWN_PODS_SELECTOR)
    return sorted(map(parse_pod, found), key=lambda pod: (pod.cluster, pod.pool != HEAD, pod.pool, pod.name))


def read_warnings(server: ApiServer, service: Service, *others: str) -> list[Event]:
    """Return the warnings that Kubernetes still has, also about `others`, the newest last; none if the user may not read Events."""
    found = server.visible_items(f"/api/v1/namespaces/{quote(service.namespace)}/events", fieldSelector="type=Warning") or []
    subjects = {f"rayservice/{service.name}", *(f"raycluster/{each.name}" for each in service.clusters.values()), *others}
    subjects |= {f"pod/{pod.name}" for pod in service.pods}
    return [event for event in map(_event, sorted(found, key=_last_seen)) if event.subject in subjects]


def parse_pod(pod: Object) -> Pod:
    labels = pod["metadata"].get("labels", {})
    spec = pod["spec"]
    status = pod["status"]
    containers = status.get("containerStatuses") or []
    conditions = {each["type"]: each for each in status.get("conditions") or []}
    started = [*(status.get("initContainerStatuses") or []), *containers]
    waiting = [each["state"]["waiting"].get("reason") for each in started if "waiting" in each.get("state", {})]
    scheduled = conditions.get("PodScheduled", {})
    why_unscheduled = scheduled.get("message") if scheduled.get("status") == "False" else None
    end_reasons = ((each["name"], _why_ended(each)) for each in started)
    first = spec["containers"][0]["name"]
    due = pod["metadata"].get("deletionTimestamp")
    return Pod(
        name=pod["metadata"]["name"],
        pool=labels.get(POOL, HEAD) if labels.get("ray.io/node-type") == HEAD else labels.get("ray.io/group", ""),
        cluster=labels.get("ray.io/cluster", ""),
        phase="Terminating" if due else status.get("phase"),
        is_ready=conditions.get("Ready", {}).get("status") == "True",
        restarts=sum(each["restartCount"] for each in containers),
        node=spec.get("nodeName"),
        waits_for=waiting[0] if waiting else why_unscheduled,
        container=first,
        ended={name: reason for name, reason in end_reasons if reason},
        has_started=any(each["name"] == first and each.get("started") for each in containers),
        has_api=API_LABEL.items() <= labels.items(),
        address=status.get("podIP"),
        gpus=_count_gpus(spec),
        placement=_placement(spec),
        is_overdue=due is not None and datetime.fromisoformat(due) + OVERDUE_AFTER < datetime.now(UTC),
        takes_calls=labels.get(SERVE_LABEL) == "true",
        is_gated=HANDOVER_GATE in spec.get("schedulingGates", ()),
        requests=sum((_resources(each.get("resources", {}).get("requests", {})) for each in spec["containers"]), Resources()),
    )


def _resources(quantities: Object) -> Resources:
    return Resources({name: int(read_quantity(quantities[name]) * unit) for name, unit in RESOURCE_UNITS.items() if name in quantities})


def _deadline_of(service: Object) -> int:
    seconds = annotations_of(service).get(DEADLINE_ANNOTATION, "")
    return int(seconds) if seconds.isdecimal() and int(seconds) else DEADLINE_SECONDS


def _attempt(generation: int, progress_deadline_seconds: int) -> str:
    return str(generation) if progress_deadline_seconds == DEADLINE_SECONDS else f"{generation}/{progress_deadline_seconds}"


def _in_role(status: Object, stored: Mapping[str, Object]) -> Cluster | None:
    name = status.get("rayClusterName")  # KubeRay writes the rest of the status even without a cluster
    if not name:
        return None
    return _cluster(stored.get(name) or {"metadata": {"name": name}, "spec": {}}, status.get("applicationStatuses") or {})


def _cluster(cluster: Object, applications: Object) -> Cluster:
    metadata = cluster["metadata"]
    annotations = annotations_of(cluster)
    return Cluster(
        name=metadata["name"],
        applications=applications,
        pools=_pools(cluster["spec"]),
        digest=annotations.get(SPEC_HASH_ANNOTATION),
        is_drained=annotations.get(DRAINED_ANNOTATION) == "true",
        is_recovering=annotations.get(DRAINED_ANNOTATION) == RECOVERING,
        is_deleted="deletionTimestamp" in metadata,
        is_lost=LOST_ANNOTATION in annotations,
        waited_for=annotations.get(CAUSE_ANNOTATION),
    )


def _pools(spec: Object) -> list[Pool]:
    def pool(group: Object) -> Pool:
        minimum = group.get("minReplicas", 0)
        maximum = group.get("maxReplicas", NO_MAXIMUM)
        desired = min(max(group.get("replicas", 0), minimum), maximum)  # as KubeRay counts
        pod = group["template"].get("spec", {})
        tolerations = pod.get("tolerations") or []
        gates = pod.get("schedulingGates") or []
        return Pool(group["groupName"], desired, minimum, maximum, tolerations, _count_gpus(pod), gates, _placement(pod))

    return [pool(group) for group in spec.get("workerGroupSpecs") or []]


def _without_sizes(spec: object) -> object:
    if isinstance(spec, dict):
        return {key: _without_sizes(value) for key, value in spec.items() if key not in IN_PLACE_FIELDS}
    return [_without_sizes(each) for each in spec] if isinstance(spec, list) else spec


def _placement(pod: Object) -> str:
    return json.dumps([pod.get("nodeSelector"), pod.get("affinity", {}).get("nodeAffinity")], sort_keys=True)


def _count_gpus(pod: Object) -> int:
    return sum(int(each.get("resources", {}).get("limits", {}).get(GPU, 0)) for each in pod.get("containers", ()))


def _why_ended(container: Object) -> str | None:
    """Say why a container has failed, unless it runs again."""
    state = container.get("state", {})
    end = state.get("terminated") or ("waiting" in state and container.get("lastState", {}).get("terminated"))
    if not end or not end.get("exitCode"):
        return None
    return f"{end.get('reason', 'Error')}, exit code {end['exitCode']}" + f": {cause_in(end.get('message', ''))}" * ("message" in end)


def _event(event: Object) -> Event:
    about = event["involvedObject"]
    subject = f"{about.get('kind', '').lower()}/{about.get('name')}"
    return Event(subject, event.get("reason", ""), event.get("message", ""), event["metadata"]["resourceVersion"])


def _last_seen(event: Object) -> str:
    return (event.get("series") or {}).get("lastObservedTime") or event.get("lastTimestamp") or event.get("eventTime") or ""
