"""Decide which pods of one Ray cluster to delete, so that the waiting pods of another cluster get a node.

During an upgrade, an old and a new cluster exist at once, and there may be too few GPUs for both.
A "handover" deletes pods of the old cluster from one node, so that waiting pods of the new cluster get their resources.

These functions are pure. `gpu_transfer.py` observes the clusters, and acts on the decisions.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from aiprod.kubernetes.cluster.replicas import Replica
from aiprod.kubernetes.cluster.service import Cluster, Pod, Resources
from aiprod.kubernetes.overlay.pods import GPU
from deployments.config.defaults import DISPATCHER, INGRESS

# Deleting a stage's last replica pauses all videos that need the stage. That is allowed only after the new cluster has been
# stuck for this long. A cluster may look stuck for a moment, because a replica takes a while to appear.
STUCK_SECONDS = 30.0
# A handover has failed if no waiting pod got the resources that it freed. After more failures than this, no more
# pods are deleted, because their resources would be wasted too.
MAX_FAILED_HANDOVERS = 1


@dataclass(frozen=True)
class Handover:
    """The pods to delete from one node, and the waiting pods that then fit there."""

    node: str
    pods_to_delete: tuple[Pod, ...] = ()
    waiting_pods: tuple[Pod, ...] = ()

    @property
    def shortfall(self) -> Resources:
        """The resources that the waiting pods need beyond what the deleted pods free. The node must have these free already."""
        needed = _total(pod.unmet_requests for pod in self.waiting_pods)  # the requests that Kubernetes reports as insufficient
        freed = _total(pod.resources for pod in self.pods_to_delete)
        return needed - freed


@dataclass(frozen=True)
class UpgradeState:
    """The state of an upgrade, observed when no deleted pod is still shutting down.

    waiting_pods      the new cluster's pods that wait for a node
    pods              the pods of the old cluster, which still serves
    replicas          the Serve replicas of the old cluster
    nodes             by node: its resources, minus those that the new cluster holds; empty without permission to read nodes
    failed_handovers  how often resources were freed for a waiting pod, but none got them
    stuck_seconds     how long the new cluster has been stuck: it does not run yet, and no pod or replica is starting on a node
    is_running        whether all applications of the new cluster run already
    """

    waiting_pods: Sequence[Pod]
    pods: Sequence[Pod]
    replicas: Sequence[Replica]
    nodes: Mapping[str, Resources]
    failed_handovers: int
    stuck_seconds: float
    is_running: bool


@dataclass(frozen=True)
class Decision:
    """The handovers to carry out.

    With `pauses`, they may remove a stage's last replica, which pauses videos. The old cluster's jobs must then finish first.
    """

    handovers: Sequence[Handover] = ()
    pauses: bool = False


def decide(seen: UpgradeState) -> Decision:
    """Choose the pods to delete: spare pods first, and a stage's last replica only when nothing else lets the new cluster run."""
    spare = plan_handovers(seen.waiting_pods, seen.pods, seen.replicas, may_stop=False, nodes=seen.nodes)
    everything = plan_handovers(seen.waiting_pods, seen.pods, seen.replicas, may_stop=True, nodes=seen.nodes)
    is_enough = sum(len(handover.waiting_pods) for handover in everything) == len(seen.waiting_pods)
    if not (is_enough or seen.is_running):  # without all of its initial pods, the new cluster never runs
        return Decision()
    if spare and seen.failed_handovers <= MAX_FAILED_HANDOVERS:
        return Decision(spare)
    if everything and not seen.failed_handovers and seen.stuck_seconds >= STUCK_SECONDS:
        return Decision(everything, pauses=True)
    return Decision()


def has_proven_itself(cluster: Cluster, pods: Sequence[Pod]) -> bool:
    """Return whether a new cluster has done all that it can without GPUs: built each application, and started its API."""
    states = list(cluster.states())
    is_built = bool(states) and {state.application for state in states if state.deployment} == cluster.applications.keys()
    api_runs = all(state.status == "HEALTHY" for state in states if state.deployment in (INGRESS, DISPATCHER))
    return is_built and (api_runs or any(pod.has_api and pod.gpus and pod.node is None for pod in pods))


def is_stuck(cluster: Cluster, pods: Sequence[Pod], replicas: Sequence[Replica]) -> bool:
    """Return whether a cluster does not run, although all that has a node has started."""
    has_starting_pod = any(pod.node and not pod.has_started for pod in pods)
    has_loading_replica = any(replica.address and replica.state == "STARTING" for replica in replicas)
    return not (cluster.is_running or has_starting_pod or has_loading_replica)


def count_milestones(cluster: Cluster, pods: Sequence[Pod]) -> Counter[str]:
    """Count what a new cluster has reached. A pod that is replaced again and again adds nothing."""
    return Counter(
        placed=sum(bool(pod.node) and not pod.is_terminating for pod in pods),
        started=sum(pod.has_started and not pod.is_terminating for pod in pods),
        built=sum(bool(state.deployment) for state in cluster.states()),
        healthy=sum(state.status in ("HEALTHY", "RUNNING") for state in cluster.states()),
    )


def choose_pods_to_delete(waiting_pods: Sequence[Pod], pods: Sequence[Pod], replicas: Sequence[Replica], *, may_stop: bool) -> list[Pod]:
    """Return those of a cluster's `pods` that must go so that the `waiting_pods` fit."""
    return [
        pod for handover in plan_handovers(waiting_pods, pods, replicas, may_stop=may_stop, nodes={}) for pod in handover.pods_to_delete
    ]


def plan_handovers(
    waiting_pods: Sequence[Pod],
    pods: Sequence[Pod],
    replicas: Sequence[Replica],
    *,
    may_stop: bool,
    nodes: Mapping[str, Resources],
) -> list[Handover]:
    """Free resources for the waiting pods, the largest first. Every deployment keeps a replica; with `may_stop` only those of the API do.

    What a node has free cannot be seen from a namespace. So a handover frees all that its waiting pods lack, or else empties its node.
    """
    held = [pod for pod in pods if pod.holds_gpus and not pod.is_terminating]
    held.sort(key=lambda pod: (sum(replica.address == pod.address for replica in replicas), pod.name))
    gone = {pod.address for pod in pods if pod.is_terminating}  # their replicas are no reserve
    handovers: dict[str, Handover] = {}
    for waiting_pod in sorted(waiting_pods, key=lambda pod: -pod.gpus):
        choices: list[tuple[int, int, Handover]] = []
        for node in dict.fromkeys(pod.node or "" for pod in held if waiting_pod.shares_nodes_with(pod)):
            before = handovers.get(node, Handover(node))
            on_node = [pod for pod in held if pod.node == node]
            handover = _add_pods_to_delete(
                replace(before, waiting_pods=(*before.waiting_pods, waiting_pod)), on_node, replicas, gone=gone, may_stop=may_stop
            )
            is_emptied = len(handover.pods_to_delete) == len(on_node)
            fits = node not in nodes or _total(pod.resources for pod in handover.waiting_pods) <= nodes[node]
            if fits and (not handover.shortfall or (is_emptied and _may_suffice(handover, waiting_pods))):
                choices.append((handover.shortfall[GPU], gpus_of(handover.pods_to_delete) - gpus_of(before.pods_to_delete), handover))
        if choices:
            *_, best = min(choices, key=lambda choice: choice[:2])
            handovers[best.node] = best
            gone |= {pod.address for pod in best.pods_to_delete}
    return list(handovers.values())


def gpus_of(pods: Sequence[Pod]) -> int:
    return sum(pod.gpus for pod in pods if pod.holds_gpus)


def _add_pods_to_delete(
    handover: Handover, pods: Sequence[Pod], replicas: Sequence[Replica], *, gone: set[str | None], may_stop: bool
) -> Handover:
    """Add those of a node's pods that can go, until the handover has no shortfall."""
    for pod in pods:
        leaving = gone | {each.address for each in (*handover.pods_to_delete, pod)}
        if handover.shortfall and pod not in handover.pods_to_delete and _is_spare(pod, replicas, leaving=leaving, may_stop=may_stop):
            handover = replace(handover, pods_to_delete=(*handover.pods_to_delete, pod))
    return handover


def _may_suffice(handover: Handover, waiting_pods: Sequence[Pod]) -> bool:
    """Return whether an emptied node may hold a handover's waiting pods. It has fewer free GPUs than any pod that lacks GPUs asks for."""
    return all(
        handover.shortfall[GPU] < pod.gpus
        for pod in waiting_pods
        if pod.unmet_requests[GPU] and pod.shares_nodes_with(handover.waiting_pods[0])
    )


def _is_spare(pod: Pod, replicas: Sequence[Replica], *, leaving: set[str | None], may_stop: bool) -> bool:
    """Return whether each deployment on a pod also runs on one that stays."""
    staying = {each.place for each in replicas if each.state == "RUNNING" and each.address not in leaving}
    own = [each for each in replicas if each.address and each.address == pod.address and each.state != "STOPPING"]
    return all(each.place in staying for each in own if each.is_of_api or not may_stop)


def _total(amounts: Iterable[Resources]) -> Resources:
    return sum(amounts, Resources())
