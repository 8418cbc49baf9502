"""Decide whether a RayService serves its current spec, is still starting or has failed, and explain why."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Literal

from aiprod.kubernetes.cluster.causes import cause_in
from aiprod.kubernetes.cluster.companions import Companions
from aiprod.kubernetes.cluster.service import DEADLINE_ANNOTATION, FAILURE_STATUSES, HEAD, Cluster, Event, Service
from deployments.config.defaults import DISPATCHER, INGRESS

# This text appears in a Kubernetes Event when Serve rejects the config that KubeRay sends.
# The same Event with an HTTP status other than 400 only means that Ray's head is still starting.
CONFIG_REJECTED = "UpdateDeployments fail: 400"
# Warning Events with one of these reasons are ignored. Some occur at every start and stop. For the others, the pod's own
# status says more.
ROUTINE_WARNINGS = (
    *("Unhealthy", "FailedScheduling", "BackOff", "FailedPreStopHook"),
    *("FailedToUpdateServeApplications", "FailedToGetServeApplicationStatus", "FailedToUpdateHeadPodServeLabel"),
)
# Parts of messages for the user. Each continues a sentence about a Ray cluster.
DRAINED_MESSAGE = "; it claims no more jobs, so videos wait for stages that have not loaded"
LOST_MESSAGE = "has lost Ray's state, as after the loss of Redis' data or of its head's node, and its API is down"
# The supervisor is our process that upgrades and replaces clusters.
REPLACE_BY_HAND = "the supervisor replaces it at most three times a day; beyond that, delete the RayService and apply again"
NO_COMPANIONS = Companions()


@dataclass(frozen=True)
class Verdict:
    """The state of a RayService. `reason` explains the outcome; for "waits" it says which phase the start has reached.

    `problems` are additional warnings, which can exist even while the service serves.
    """

    outcome: Literal["serves", "waits", "fails"]
    reason: str
    problems: Sequence[str] = ()


def judge(service: Service, warnings: Sequence[Event], *, stale: Service | None, companions: Companions = NO_COMPANIONS) -> Verdict:
    """Decide whether a service serves its current spec.

    - `warnings` are the warning Events from Kubernetes.
    - `stale` is the service as it was before the spec was changed, or None. KubeRay may still show the status from
      that time, which must be ignored.
    - `companions` is the state of the objects that the service depends on, such as Redis and the Jobs that download weights.
    """
    cluster = service.pending or service.active  # during an upgrade, judge the new (pending) cluster
    if refusal := _refusal(service, warnings, stale=stale):
        return Verdict("fails", refusal)
    is_observed = service.observed_generation >= service.generation  # whether KubeRay has seen the current spec
    # During an upgrade, the active cluster may be drained (it claims no more jobs) to hand its GPUs to the new cluster.
    # If the drain is undone, the cluster is "recovering" until its stages have loaded again. In both states the cluster
    # does not serve, although Serve still reports its applications as running.
    is_paused = bool(service.active and (service.active.is_drained or service.active.is_recovering))
    is_running = cluster and cluster.is_running and not is_paused
    is_done = is_observed and is_running and not service.pending and service.ready.status == "True"
    problems = list(_problems(service, companions, warnings, is_done=bool(is_done)))
    if not is_observed:
        return Verdict("waits", "KubeRay has not taken up the change (if this lasts, its operator's log says why)", problems)
    if cluster is None:
        return Verdict("waits", "KubeRay has not started a cluster", problems)
    if is_done:
        return Verdict("serves", f"cluster {cluster.name} serves", problems)
    if cluster.is_lost:
        return Verdict("fails", f"cluster {cluster.name} {LOST_MESSAGE}; {REPLACE_BY_HAND}", problems)
    way_out = "mend that and apply again"
    if service.pending and service.active and not service.active.is_lost:
        way_out += f"; cluster {service.active.name} {'gets its GPUs back' if is_paused else 'goes on serving'}"
    if cluster.has_failed and not cluster.is_hopeless:
        return Verdict("fails", f"in cluster {cluster.name}, {'; '.join(_failures(cluster))}; {way_out}", problems)
    for job, cause in companions.failed_jobs.items():
        return Verdict("fails", f"{job} cannot fetch the weights: {cause}; {way_out}", problems)
    if cluster.is_hopeless:  # the supervisor has given it up
        causes = cluster.waited_for or name_obstacles(service, cluster)
        problem = f"cluster {cluster.name} has got no weights, or has made no progress for {service.progress_deadline_seconds} s ({causes})"
        return Verdict(
            "fails", f"{problem}; if it is only slow, raise the RayService's annotation {DEADLINE_ANNOTATION}; else {way_out}", problems
        )
    return Verdict("waits", f"in cluster {cluster.name}, {_phase(service, cluster, companions)}", problems)


def name_obstacles(service: Service, cluster: Cluster) -> str:
    """Say what a cluster waits for: its pods, or else its deployments."""
    return "; ".join(dict.fromkeys(_obstacles(service, cluster)))


def _refusal(service: Service, warnings: Sequence[Event], *, stale: Service | None) -> str | None:
    """Say why KubeRay or Serve will not even try."""
    ready = service.ready
    cluster = service.pending or service.active
    if service.is_suspended:
        return "it is suspended; remove spec.suspend"
    if ready.reason == "InitializingTimeout":
        return f"{ready.message}; KubeRay has given up: delete the RayService, and apply again"
    is_observed = service.observed_generation >= service.generation
    # While Serve refuses a config KubeRay writes no status at all; a new cluster then never has applications.
    refusals = [each.message for each in warnings if CONFIG_REJECTED in each.message and cluster and cluster.name in each.message]
    if refusals and not (is_observed and cluster and cluster.applications):
        return f"Serve refuses the config: {cause_in(refusals[-1].partition(CONFIG_REJECTED)[2])}; correct serve_config.yaml"
    # KubeRay does not count a spec that it finds invalid as observed.
    is_new = stale is None or (stale.ready, stale.updated_at) != (ready, service.updated_at)
    if not is_observed and ready.reason == "ValidationFailed" and is_new:
        return f"KubeRay refuses it: {ready.message}; correct the manifests"
    return None


def _obstacles(service: Service, cluster: Cluster) -> Iterator[str]:
    # It is given no GPU before its API runs, so that comes first.
    yield from (str(state) for state in cluster.states() if state.deployment in (INGRESS, DISPATCHER) and state.status != "HEALTHY")
    waiting = [pod for pod in service.pods_in(cluster) if not (pod.is_terminating or pod.is_gated) and (pod.problem or not pod.has_started)]
    for pod in waiting:
        problem = pod.problem or f"has not started on node {pod.node}"
        yield f"a pod of {pod.pool} {problem}"
    if not waiting:
        unready = [str(state) for state in cluster.states() if state.deployment and state.status != "HEALTHY"]
        yield from unready or ["Serve has no deployment that waits"]


def _phase(service: Service, cluster: Cluster, companions: Companions) -> str:
    pods = service.pods_in(cluster)
    if not cluster.applications:
        return "Serve has no application yet" if any(pod.pool == HEAD and pod.is_ready for pod in pods) else "the head starts"
    if cluster.is_drained or cluster.is_recovering:
        return "the stages load again on the GPUs that it gets back"
    if cluster.is_running:
        return "the applications run, and the Service has no pod of it yet"
    if service.pending and service.active and service.active.is_gated:
        return f"the stages load on GPUs that cluster {service.active.name} hands over" + DRAINED_MESSAGE * service.active.is_drained
    return "the weights are fetched" if companions.downloads else "the stages load"


def _failures(cluster: Cluster) -> Iterator[str]:
    """Name each cause once, with all deployments that it stops. An application stands for itself only where none of them does."""
    failing = [state for state in cluster.states() if state.status in FAILURE_STATUSES]
    explained = {state.application for state in failing if state.deployment}
    names: dict[tuple[str, str], list[str]] = {}
    for state in failing:
        if state.deployment or state.application not in explained:
            names.setdefault((state.status, cause_in(state.message)), []).append(state.name)
    for (status, cause), these in names.items():
        yield f"{', '.join(these)} {'is' if len(these) == 1 else 'are'} {status}" + f": {cause}" * bool(cause)


def _problems(service: Service, companions: Companions, warnings: Sequence[Event], *, is_done: bool) -> Iterator[str]:
    # A service that runs has its weights. A download that still tries is that of an overlay which was taken back.
    amiss = {subject: problem for subject, problem in companions.problems.items() if not (is_done and subject in companions.downloads)}
    for cluster in service.clusters.values():
        amiss |= {f"pod/{pod.name}": pod.problem for pod in service.pods_in(cluster) if pod.problem}
    if service.active and service.active.is_lost and service.pending:
        yield f"raycluster/{service.active.name}: {LOST_MESSAGE}; cluster {service.pending.name} replaces it"
    yield from (f"{subject}: {problem}" for subject, problem in amiss.items())
    if (cluster := service.pending or service.active) and not cluster.has_failed:
        yield from _failures(cluster)
    # Kubernetes keeps a warning for an hour. It counts while its object has not come right.
    unsettled = {*amiss, *(f"pod/{pod.name}" for pod in service.pods if not (pod.has_started or pod.is_terminating))}
    if not is_done:
        unsettled |= {f"rayservice/{service.name}", *(f"raycluster/{each.name}" for each in service.clusters.values())}
    latest = {each.subject: each for each in warnings if each.subject in unsettled and not _is_routine(each)}
    yield from (f"{each.subject}: {each.reason}: {cause_in(each.message)}" for each in latest.values())


def _is_routine(warning: Event) -> bool:
    """KubeRay also tries to create what it has just created, when its cache lags."""
    return warning.reason in ROUTINE_WARNINGS or warning.message.endswith("already exists")
