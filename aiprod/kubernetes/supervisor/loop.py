"""Run the supervisor's control loop, which does for a RayService what KubeRay leaves undone.

KubeRay upgrades a service by starting a *pending* Ray cluster beside the *active* one, and then switching over.
The loop runs at every change, and every few seconds during an upgrade. Each round does the following:

1. Repair pods. Replace a head whose autoscaler has exited. Keep API requests away from GPU pods. If a pod is being
   deleted and has never started, skip its grace period.
2. Start a new cluster when the pods' environment variables change. The existing clusters keep their old values.
3. Abort an upgrade if the active cluster already runs the same spec. This happens when a user rolls back.
   Also abort an upgrade if the pending cluster's head is broken and keeps KubeRay from seeing a newer spec.
4. Choose the cluster that *receives* GPUs. This is the pending cluster if its API runs and it has not failed, and otherwise the
   active cluster. Move GPUs from the other clusters to the receiving cluster as it needs them. Remove *retiring*
   clusters, which are the clusters that were replaced or given up.
5. Replace an active cluster that has lost Ray's state.

All essential state is stored in Kubernetes objects, so a restarted supervisor can continue at any point.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from time import sleep
from typing import NoReturn

from aiprod.kubernetes.cluster.api_server import ApiServer, KubernetesError
from aiprod.kubernetes.cluster.companions import read_companions
from aiprod.kubernetes.cluster.replicas import read_replicas
from aiprod.kubernetes.cluster.service import HEAD, Cluster, Pod, Resources, Service, find_service, read_node
from aiprod.kubernetes.cluster.variables import CONFIG_MAP, Variables, record_baseline_digests
from aiprod.kubernetes.supervisor import clusters
from aiprod.kubernetes.supervisor.gpu_transfer import ConditionTimer, GPUTransfer
from aiprod.kubernetes.supervisor.handover import has_proven_itself
from aiprod.kubernetes.supervisor.lost_state import CHECK_SECONDS, StateWatch
from aiprod.kubernetes.supervisor.watcher import watch_service

POLL_SECONDS = 3.0  # polling interval during a change; Kubernetes sends no events about jobs and replicas
# After a ConfigMap changes, wait this long before starting a new cluster. The same `kubectl apply` may also change the
# RayService, and both changes should start only one cluster.
APPLY_SECONDS = 10.0
# Give up a pending cluster if KubeRay has not observed the RayService's newest spec after this long. KubeRay normally
# needs only seconds, but hangs if the pending cluster's head does not answer.
UNOBSERVED_SECONDS = 60.0


class Supervisor:
    """Supervises one RayService, and logs its actions through `say`."""

    def __init__(self, server: ApiServer, *, namespace: str, name: str, say: Callable[[str], None]) -> None:
        self._server = server
        self._namespace = namespace
        self._name = name
        self._say = say
        self._errors: dict[str, str] = {}  # the last error about each pod, cluster or task, so that it is logged only once
        # How long the environment variables in the ConfigMaps have differed from those that the spec was made for.
        self._changed_variables_timer = ConditionTimer()
        self._unobserved_timer = ConditionTimer()  # how long KubeRay has not seen the current spec
        # Detects a loss of Ray's state. There is one entry, under the active cluster's name.
        self._state_watches: dict[str, StateWatch] = {}
        self._nodes: dict[str, Resources | None] = {}  # caches each node's resources; None if they cannot be read
        self._is_downloading = False  # whether weights are being downloaded
        self.is_idle = False  # whether the loop has nothing to do until a Kubernetes object changes
        self._receiving_pending: str | None = None  # the pending cluster's name, if it receives GPUs
        # The transfers of GPUs to the receiving cluster, one for each other cluster.
        # The key is (the other cluster's name, the receiving cluster's name, whether the other cluster is retiring).
        self._transfers: dict[tuple[str, str, bool], GPUTransfer] = {}

    def run(self, *, on_round: Callable[[], None]) -> NoReturn:
        changed = watch_service(self._server, namespace=self._namespace, name=self._name)
        while True:
            changed.clear()
            with self._logging_errors(f"RayService {self._name}"):
                self.reconcile()
                on_round()
            sleep(POLL_SECONDS)
            if self.is_idle:
                changed.wait(CHECK_SECONDS)

    def reconcile(self) -> None:
        """Run one round of the loop. Raises KubernetesError if the service cannot be read."""
        service = find_service(self._server, namespace=self._namespace, name=self._name)
        self.is_idle = service is None or service.is_suspended or _is_settled(service)
        if service is None or service.is_suspended:
            return
        for pod in service.pods:
            with self._logging_errors(f"pod {pod.name}"):
                self._repair_pod(service, pod)
        with self._logging_errors("variables"):
            self._follow_variables(service)
        with self._logging_errors("Ray's state"):
            self._watch_state(service)
        active = service.active
        pending = service.pending
        if active and pending and pending.digest and pending.digest == active.digest:
            if clusters.give_up_pending(self._server, service, pending):
                self._say(f"the upgrade is ended: cluster {active.name} runs what was applied")
            return
        is_unobserved = pending is not None and service.observed_generation < service.generation
        if self._unobserved_timer.seconds(is_unobserved) >= UNOBSERVED_SECONDS and pending:
            if clusters.give_up_pending(self._server, service, pending):
                self._say(f"cluster {pending.name} is given up: it keeps KubeRay from taking up a later change")
            return
        receiving = pending if pending and (active is None or self._is_promising(service, pending)) else active
        if receiving is None:
            return
        with self._logging_errors(f"cluster {receiving.name}"):
            self._prepare_to_receive(service, receiving)
        others = [each for each in (*service.retiring, *service.clusters.values()) if each is not receiving and not each.is_deleted]
        with self._logging_errors("nodes"):
            service = replace(service, nodes=self._read_nodes(service, others))
        earlier = self._transfers
        self._transfers = {}
        for cluster in others:
            situation = (cluster.name, receiving.name, cluster in service.retiring)
            self._transfers[situation] = earlier.get(situation) or GPUTransfer(self._server, say=self._say)
            with self._logging_errors(f"cluster {cluster.name}"):
                self._transfers[situation].step(service, cluster, receiving, is_downloading=self._is_downloading)

    def _repair_pod(self, service: Service, pod: Pod) -> None:
        if pod.is_terminating:
            if not (pod.has_started or pod.is_overdue):
                clusters.end_pod(self._server, service, pod, has_jobs=False)
        elif pod.pool == HEAD:
            # KubeRay lets no container of a head start again, and replaces the pod only when Ray's own has ended.
            if set(pod.ended) == {"autoscaler"}:
                self._server.delete(clusters.pod_path(service, pod))
                self._say(f"pod {pod.name} is replaced: {pod.problem}")
        elif pod.gpus and pod.takes_calls and not (pod.has_api or pod.is_ready):  # a ready one may have kept connections
            clusters.stop_routing_to(self._server, service, pod)

    def _follow_variables(self, service: Service) -> None:
        record_baseline_digests(self._server, namespace=service.namespace, name=service.name, kinds=[CONFIG_MAP])  # it may not read Secrets
        variables = Variables(self._server, service)
        self.is_idle &= not variables.is_changed
        if self._changed_variables_timer.seconds(variables.is_changed) >= APPLY_SECONDS:
            variables.take_up()
            self._say("the changed variables are taken up")
        for cluster in service.clusters.values():
            for line in variables.copy_for(cluster):
                self._say(line)

    def _watch_state(self, service: Service) -> None:
        if (active := service.active) is None:
            return
        self._state_watches = {active.name: self._state_watches.get(active.name) or StateWatch(self._server, say=self._say)}
        watch = self._state_watches[active.name]
        watch.step(service, active)
        self.is_idle &= not watch.is_in_doubt

    def _read_nodes(self, service: Service, others: Sequence[Cluster]) -> dict[str, Resources]:
        """Return the resources of the nodes that these clusters could free. Each is read once."""
        names = {pod.node for cluster in others for pod in service.pods_in(cluster) if pod.node and pod.gpus}
        self._nodes = {name: self._nodes[name] if name in self._nodes else read_node(self._server, name) for name in names}
        return {name: resources for name, resources in self._nodes.items() if resources is not None}

    def _is_promising(self, service: Service, pending: Cluster) -> bool:
        """Return whether a pending cluster deserves GPUs. It keeps them while its head is away, and KubeRay tells nothing of it."""
        if pending.has_failed:
            self._receiving_pending = None
        elif self._receiving_pending != pending.name:
            companions = read_companions(self._server, namespace=service.namespace, download=service.download or "")
            self._is_downloading = companions.is_downloading
            if has_proven_itself(pending, service.pods_in(pending)):
                if companions.failed_jobs:  # Kubernetes deletes the Job after an hour
                    clusters.mark_given_up(self._server, service, pending)
                self._receiving_pending = None if companions.downloads or companions.failed_jobs else pending.name
        return self._receiving_pending == pending.name

    def _prepare_to_receive(self, service: Service, cluster: Cluster) -> None:
        """Let a cluster take GPUs and jobs again."""
        clusters.open_gates(self._server, service, cluster)
        if cluster.is_drained:
            clusters.undo_drain(self._server, service, cluster)
            self._say(f"cluster {cluster.name} claims jobs again")
        elif cluster.is_recovering:
            replicas = read_replicas(self._server, service, cluster)
            running = {replica.place for replica in replicas if replica.state == "RUNNING"}
            if running >= {replica.place for replica in replicas}:
                clusters.mark_recovered(self._server, service, cluster)
                self._say(f"cluster {cluster.name} has its stages again")

    @contextmanager
    def _logging_errors(self, subject: str) -> Iterator[None]:
        """Log an error once, and go on: the next round begins anew, and one cluster must not hold up the others."""
        try:
            yield
        except KubernetesError as error:
            self.is_idle = False
            if self._errors.get(subject) != str(error):
                self._say(f"warning: {subject}: {error}")
            self._errors[subject] = str(error)
        else:
            self._errors.pop(subject, None)


def _is_settled(service: Service) -> bool:
    """Return whether one cluster serves, and no clock runs."""
    active = service.active
    is_alone = service.pending is None and not service.retiring
    return is_alone and active is not None and bool(active.applications) and not (active.is_drained or active.is_recovering)
