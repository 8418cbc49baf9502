"""Move GPUs between two Ray clusters during an upgrade, and delete a cluster that was replaced or abandoned.

GPUs move from the giving cluster to the receiving cluster. During a healthy upgrade, the new (pending) cluster receives them.
Otherwise the active cluster does (see `loop.py`).

To drain a cluster is to make it claim no more jobs, while it finishes its running jobs.
An upgrade is given up when it has made no progress for `Service.progress_deadline_seconds`.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from time import monotonic

from aiprod.kubernetes.cluster.api_server import ApiServer, KubernetesError
from aiprod.kubernetes.cluster.replicas import Replica, count_open_calls, read_replicas
from aiprod.kubernetes.cluster.service import HEAD, Cluster, Pod, Resources, Service
from aiprod.kubernetes.cluster.verdict import name_obstacles
from aiprod.kubernetes.supervisor import clusters
from aiprod.kubernetes.supervisor.handover import UpgradeState, choose_pods_to_delete, count_milestones, decide, is_stuck

SETTLE_SECONDS = 15.0  # the wait after freeing a GPU; Kubernetes' scheduler retries a waiting pod within 10 s
DRAINING_DEADLINE_FACTOR = 6  # the progress deadline is this many times longer while a drained cluster still has jobs
UNRESPONSIVE_SECONDS = 300.0  # a cluster whose head does not answer for this long loses its GPUs; its jobs are requeued
# After an upgrade, Kubernetes routes the clients to the new cluster. Two waits follow that switch.
ROUTING_SECONDS = 10.0  # time for all nodes to route new connections to the new cluster
RECONNECT_SECONDS = 15.0  # time for keep-alive connections to move there, and for the metrics of Serve's proxies to show that


class ConditionTimer:
    """Measures how long a condition has been true without interruption, as seen by repeated calls of `seconds`."""

    def __init__(self) -> None:
        self._began: float | None = None

    def seconds(self, is_true: bool) -> float:
        """Record whether the condition is true now (`is_true`), and return for how many seconds it has been true."""
        if not is_true:
            self._began = None
            return 0.0
        if self._began is None:
            self._began = monotonic()
        return monotonic() - self._began

    def restart(self) -> None:
        self._began = monotonic()


class GPUTransfer:
    """Takes GPUs from the giving cluster, step by step. `say` is called with a message about each event.

    The supervisor creates a new instance when the clusters' roles change, or when it restarts.
    """

    def __init__(self, server: ApiServer, *, say: Callable[[str], None]) -> None:
        self._server = server
        self._say = say
        # The state of the giving cluster.
        self._is_empty = False  # it is drained, and has been seen without a job
        self._is_unresponsive = False  # its head has not answered for UNRESPONSIVE_SECONDS
        self._has_moved_connections = False  # its clients have been told to reconnect
        self._jobs = 0  # the number of its unfinished jobs, at the last count during draining
        # The progress of the transfer.
        self._expected_pods = 0  # how many of the receiving cluster's pods should have a node, given the resources freed so far
        self._freed_resources: set[str] = set()  # the names of the Kubernetes resources that were freed for those pods
        self._best_milestones = Counter[str]()  # the pending cluster's best progress so far; see `count_milestones`
        self._stall_timer = ConditionTimer()  # how long the upgrade has made no progress
        self._settled_timer = ConditionTimer()  # how long no GPU pod has been terminating
        self._stuck_timer = ConditionTimer()  # how long the receiving cluster has been stuck
        self._failing_timer = ConditionTimer()  # how long every step has failed
        self._retiring_timer = ConditionTimer()  # how long the giving cluster has been retiring
        self._reconnect_timer = ConditionTimer()  # how long its clients have known that they must reconnect

    def step(self, service: Service, cluster: Cluster, receiving: Cluster, *, is_downloading: bool = False) -> None:
        """Take the next step in moving the GPUs of `cluster` to `receiving`. Raises KubernetesError."""
        if cluster not in service.retiring and self._is_overdue(service, is_downloading=is_downloading) and service.pending:
            clusters.mark_given_up(self._server, service, service.pending, waited_for=name_obstacles(service, service.pending))
            self._say(f"cluster {service.pending.name} is given up: it has made no progress for {service.progress_deadline_seconds} s")
            return
        act = self._retire if cluster in service.retiring else self._hand_over
        try:
            act(service, cluster, receiving)
        except KubernetesError:
            if not self._is_unresponsive and self._failing_timer.seconds(True) >= UNRESPONSIVE_SECONDS:
                self._is_unresponsive = True
                self._say(f"cluster {cluster.name} does not answer, and its jobs will get another attempt")
            raise
        self._failing_timer.seconds(False)

    def _is_overdue(self, service: Service, *, is_downloading: bool) -> bool:
        """Return whether an upgrade has passed its deadline. A download and an ending pod have limits of their own."""
        active = service.active
        pending = service.pending
        if active is None or pending is None or pending.has_failed:
            self._stall_timer.seconds(False)  # a raised deadline gives it the whole time again
            return False
        milestones = count_milestones(pending, service.pods_in(pending))
        has_advanced = not milestones <= self._best_milestones
        self._best_milestones |= milestones
        is_freeing = active.is_gated and any(pod.holds_gpus and pod.is_terminating for pod in service.pods_in(active))
        seconds = self._stall_timer.seconds(not (has_advanced or is_freeing or is_downloading))
        return seconds >= service.progress_deadline_seconds * (DRAINING_DEADLINE_FACTOR if self._jobs and active.is_drained else 1)

    def _hand_over(self, service: Service, cluster: Cluster, receiving: Cluster) -> None:
        """Free resources for the receiving cluster's pods."""
        is_active = cluster is service.active
        if not is_active and cluster.has_failed and not self._is_empty:
            self._drain(service, cluster, self._replicas(service, cluster))
        waiting_pods = _waiting_pods(service, cluster, receiving)
        if not waiting_pods and not (is_active and cluster.is_gated):
            return
        clusters.close_gates(self._server, service, cluster, [pool for pool in cluster.pools if any(map(pool.suits, waiting_pods))])
        replicas = self._replicas(service, cluster)
        clusters.hasten_shutdown(self._server, service, cluster, replicas)
        if not self._has_settled(service):
            self._stuck_timer.seconds(False)
            return
        pods = service.pods_in(cluster)
        why = f"hands its GPUs to cluster {receiving.name}"
        if not is_active:
            pods_to_delete = choose_pods_to_delete(waiting_pods, pods, [], may_stop=True)  # no replica of it is needed, not even of the API
            if pods_to_delete and self._drain(service, cluster, replicas):
                self._release(service, cluster, pods_to_delete, why)
            return
        seen = UpgradeState(
            waiting_pods,
            pods,
            replicas,
            nodes=_nodes_beside(service, receiving),
            failed_handovers=self._count_failed_handovers(waiting_pods),
            stuck_seconds=self._stuck_timer.seconds(self._is_stuck(service, receiving)),
            is_running=receiving.is_running,
        )
        decision = decide(seen)
        if not decision.pauses or self._drain(service, cluster, replicas):
            for handover in decision.handovers:
                self._release(service, cluster, handover.pods_to_delete, why)
                self._expected_pods += len(handover.waiting_pods)

    def _count_failed_handovers(self, waiting_pods: Sequence[Pod]) -> int:
        """Count the pods that got no node, although resources were freed for them. Those went to others, or were of no use."""
        placed = self._best_milestones["placed"]
        lacked = {name for pod in waiting_pods for name in pod.unmet_requests}
        if not lacked <= self._freed_resources:  # what was freed has run out in another resource
            self._expected_pods = placed
        self._freed_resources |= lacked
        self._expected_pods = max(self._expected_pods, placed)
        return self._expected_pods - placed

    def _retire(self, service: Service, cluster: Cluster, receiving: Cluster) -> None:
        """Give up a cluster's GPUs when its jobs have ended, and the rest when its calls have."""
        pods = service.pods_in(cluster)
        retired_seconds = self._retiring_timer.seconds(True)
        clusters.close_gates(self._server, service, cluster, cluster.pools)
        if replicas := self._replicas(service, cluster):
            if not self._has_moved_connections and retired_seconds >= ROUTING_SECONDS:
                clusters.move_connections(self._server, service, cluster)
                self._has_moved_connections = True
            moved_seconds = self._reconnect_timer.seconds(self._has_moved_connections)
            clusters.hasten_shutdown(self._server, service, cluster, replicas)
            if not self._drain(service, cluster, replicas):
                waiting_pods = _waiting_pods(service, cluster, receiving) if self._has_settled(service) else []
                self._release(
                    service,
                    cluster,
                    choose_pods_to_delete(waiting_pods, pods, replicas, may_stop=False),
                    f"hands its GPUs to cluster {receiving.name}",
                )
                return
            self._release(
                service, cluster, [pod for pod in pods if pod.holds_gpus and not (pod.is_terminating or pod.has_api)], "returns its GPUs"
            )
            if moved_seconds < RECONNECT_SECONDS or count_open_calls(self._server, service, cluster):
                return
            clusters.close_connections(self._server, service, cluster)
        clusters.delete(self._server, service, cluster)
        self._say(f"cluster {cluster.name} is deleted")

    def _is_stuck(self, service: Service, receiving: Cluster) -> bool:
        try:
            return is_stuck(receiving, service.pods_in(receiving), self._replicas_of(service, receiving))
        except KubernetesError:  # its head is down, for which the cluster that gives up GPUs is not to blame
            return False

    def _has_settled(self, service: Service) -> bool:
        """Return whether all GPUs that were given up are free, and waiting pods have had their chance."""
        return self._settled_timer.seconds(not any(pod.holds_gpus and pod.is_terminating for pod in service.pods)) >= SETTLE_SECONDS

    def _replicas(self, service: Service, cluster: Cluster) -> list[Replica]:
        return [] if self._is_unresponsive or cluster.is_lost else self._replicas_of(service, cluster)

    def _replicas_of(self, service: Service, cluster: Cluster) -> list[Replica]:
        """Ask a cluster's head, unless no worker has started: that head may never answer."""
        has_workers = any(pod.pool != HEAD and pod.has_started for pod in service.pods_in(cluster))
        return read_replicas(self._server, service, cluster) if has_workers else []

    def _drain(self, service: Service, cluster: Cluster, replicas: Sequence[Replica]) -> bool:
        """Drain a cluster, and return whether it holds no job."""
        if self._is_empty or not any(each.is_of_api and each.state != "STARTING" for each in replicas):
            self._count_jobs(0)
            return True
        jobs = clusters.drain(self._server, service, cluster)
        if not cluster.is_drained:
            self._say(f"cluster {cluster.name} claims no more jobs, and holds {jobs}")
        self._count_jobs(jobs)
        self._is_empty = not jobs
        return self._is_empty

    def _count_jobs(self, jobs: int) -> None:
        if jobs < self._jobs:
            self._stall_timer.seconds(False)
        self._jobs = jobs

    def _release(self, service: Service, cluster: Cluster, pods: Sequence[Pod], why: str) -> None:
        for pod in pods:
            clusters.end_pod(self._server, service, pod, has_jobs=not (self._is_empty or self._is_unresponsive or cluster.is_lost))
            self._stall_timer.seconds(False)
            self._settled_timer.seconds(False)
            self._stuck_timer.seconds(False)
            self._say(f"pod {pod.name} {why}")


def _waiting_pods(service: Service, cluster: Cluster, receiving: Cluster) -> list[Pod]:
    """Return the receiving cluster's pods that wait for resources on nodes of a kind that `cluster` may have."""
    return [pod for pod in service.pods_in(receiving) if pod.unmet_requests and any(pool.suits(pod) for pool in cluster.pools)]


def _nodes_beside(service: Service, cluster: Cluster) -> dict[str, Resources]:
    """Return the resources of each known node, without what a cluster holds of them."""
    pods = service.pods_in(cluster)
    return {name: whole - sum((pod.resources for pod in pods if pod.node == name), Resources()) for name, whole in service.nodes.items()}
