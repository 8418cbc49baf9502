"""Decide which pods of one Ray cluster to delete, so that the waiting pods of another cluster get a node.

During an upgrade, an old and a new cluster exist at once, and there may be too few GPUs for both. The pods that are
deleted are called givers. The waiting pods that get their resources are called takers.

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
# A handover has failed if resources were freed for a taker, but no taker got them. After more failures than this, no more
# pods are deleted, because their resources would be wasted too.
MAX_FAILED_HANDOVERS = 1


@dataclass(frozen=True)
class Offer:
    """The pods to delete from one node, and the waiting pods that then fit there."""

    node: str
    givers: tuple[Pod, ...] = ()
    takers: tuple[Pod, ...] = ()

    @property
    def shortfall(self) -> Resources:
        """The resources that the takers need beyond what the givers free. The node must have these free already."""
        needed = _total(pod.lacks for pod in self.takers)  # `lacks`: a pod's requests that Kubernetes reports as insufficient
        freed = _total(pod.resources for pod in self.givers)
        return needed - freed


@dataclass(frozen=True)
class Situation:
    """The state of an upgrade, observed when no deleted pod is still shutting down.

    takers            the new cluster's pods that wait for a node
    pods              the pods of the old cluster, which still serves
    replicas          the Serve replicas of the old cluster
    nodes             by node: its resources, minus those that the new cluster holds; empty without permission to read nodes
    failed_handovers  how often resources were freed for a taker, but no taker got them
    stuck_seconds     how long the new cluster has been stuck: it does not run yet, and no pod or replica is starting on a node
    is_running        whether all applications of the new cluster run already
    """

    takers: Sequence[Pod]
    pods: Sequence[Pod]
    replicas: Sequence[Replica]
    nodes: Mapping[str, Resources]
    failed_handovers: int
    stuck_seconds: float
    is_running: bool


@dataclass(frozen=True)
class Decision:
    """The offers to carry out.

    With `pauses`, the offers may remove a stage's last replica, which pauses videos. The old cluster's jobs must then finish first.
    """

    offers: Sequence[Offer] = ()
    pauses: bool = False


def decide(seen: Situation) -> Decision:
    """Choose the pods to delete: spare pods first, and a stage's last replica only when nothing else lets the new cluster run."""
    spare = make_offers(seen.takers, seen.pods, seen.replicas, may_stop=False, nodes=seen.nodes)
    everything = make_offers(seen.takers, seen.pods, seen.replicas, may_stop=True, nodes=seen.nodes)
    is_enough = sum(len(offer.takers) for offer in everything) == len(seen.takers)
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
        placed=sum(bool(pod.node) and not pod.is_ending for pod in pods),
        started=sum(pod.has_started and not pod.is_ending for pod in pods),
        built=sum(bool(state.deployment) for state in cluster.states()),
        healthy=sum(state.status in ("HEALTHY", "RUNNING") for state in cluster.states()),
    )


def choose_givers(takers: Sequence[Pod], pods: Sequence[Pod], replicas: Sequence[Replica], *, may_stop: bool) -> list[Pod]:
    """Return those of a cluster's `pods` that must go so that the `takers` fit."""
    return [pod for offer in make_offers(takers, pods, replicas, may_stop=may_stop, nodes={}) for pod in offer.givers]


def make_offers(
    takers: Sequence[Pod],
    pods: Sequence[Pod],
    replicas: Sequence[Replica],
    *,
    may_stop: bool,
    nodes: Mapping[str, Resources],
) -> list[Offer]:
    """Free resources for the takers, the largest first. Every deployment keeps a replica; with `may_stop` only those of the API do.

    What a node has free cannot be seen from a namespace. So an offer frees all that its takers lack, or else empties its node.
    """
    held = [pod for pod in pods if pod.holds_gpus and not pod.is_ending]
    held.sort(key=lambda pod: (sum(replica.address == pod.address for replica in replicas), pod.name))
    gone = {pod.address for pod in pods if pod.is_ending}  # their replicas are no reserve
    offers: dict[str, Offer] = {}
    for taker in sorted(takers, key=lambda pod: -pod.gpus):
        choices: list[tuple[int, int, Offer]] = []
        for node in dict.fromkeys(pod.node or "" for pod in held if taker.shares_nodes_with(pod)):
            before = offers.get(node, Offer(node))
            on_node = [pod for pod in held if pod.node == node]
            offer = _add_givers(replace(before, takers=(*before.takers, taker)), on_node, replicas, gone=gone, may_stop=may_stop)
            is_emptied = len(offer.givers) == len(on_node)
            fits = node not in nodes or _total(pod.resources for pod in offer.takers) <= nodes[node]
            if fits and (not offer.shortfall or (is_emptied and _may_suffice(offer, takers))):
                choices.append((offer.shortfall[GPU], gpus_of(offer.givers) - gpus_of(before.givers), offer))
        if choices:
            *_, best = min(choices, key=lambda choice: choice[:2])
            offers[best.node] = best
            gone |= {pod.address for pod in best.givers}
    return list(offers.values())


def gpus_of(pods: Sequence[Pod]) -> int:
    return sum(pod.gpus for pod in pods if pod.holds_gpus)


def _add_givers(offer: Offer, pods: Sequence[Pod], replicas: Sequence[Replica], *, gone: set[str | None], may_stop: bool) -> Offer:
    """Add those of a node's pods that can go, until the offer has no shortfall."""
    for pod in pods:
        leaving = gone | {each.address for each in (*offer.givers, pod)}
        if offer.shortfall and pod not in offer.givers and _is_spare(pod, replicas, leaving=leaving, may_stop=may_stop):
            offer = replace(offer, givers=(*offer.givers, pod))
    return offer


def _may_suffice(offer: Offer, takers: Sequence[Pod]) -> bool:
    """Return whether an emptied node may hold an offer's takers. It has fewer GPUs free than any pod that waits for them asks for."""
    return all(offer.shortfall[GPU] < pod.gpus for pod in takers if pod.lacks[GPU] and pod.shares_nodes_with(offer.takers[0]))


def _is_spare(pod: Pod, replicas: Sequence[Replica], *, leaving: set[str | None], may_stop: bool) -> bool:
    """Return whether each deployment on a pod also runs on one that stays."""
    staying = {each.place for each in replicas if each.state == "RUNNING" and each.address not in leaving}
    own = [each for each in replicas if each.address and each.address == pod.address and each.state != "STOPPING"]
    return all(each.place in staying for each in own if each.is_of_api or not may_stop)


def _total(amounts: Iterable[Resources]) -> Resources:
    return sum(amounts, Resources())
