"""the pods and replicas of two clusters -> the pods that one gives up, so that those of the other get cards"""

from collections.abc import Iterator, Sequence

from aiprod_cli.k8s.replicas import Replica
from aiprod_cli.k8s.service import Cluster, Pod
from deployments.config.defaults import DISPATCHER, INGRESS


def has_proven_itself(cluster: Cluster, pods: Sequence[Pod]) -> bool:
    """Return whether a new cluster has done all that it can without cards: built each application, and started its API."""
    states = list(cluster.states())
    is_built = bool(states) and {state.application for state in states if state.deployment} == cluster.applications.keys()
    api_runs = all(state.status == "HEALTHY" for state in states if state.deployment in (INGRESS, DISPATCHER))
    return is_built and (api_runs or any(pod.has_api and pod.cards and pod.node is None for pod in pods))


def is_stuck(cluster: Cluster, pods: Sequence[Pod], replicas: Sequence[Replica]) -> bool:
    """Return whether a cluster does not run, although all that has a node has started."""
    has_starting_pod = any(pod.node and not pod.has_started for pod in pods)
    has_loading_replica = any(replica.address and replica.state == "STARTING" for replica in replicas)
    return not (cluster.is_running or has_starting_pod or has_loading_replica)


def choose_givers(takers: Sequence[Pod], pods: Sequence[Pod], replicas: Sequence[Replica], *, may_stop: bool) -> list[Pod]:
    """Return those of a cluster's `pods` that make room for the `takers`.

    Every deployment keeps a replica. With `may_stop` only those of the API do.
    """
    lost = [pod for pod in pods if pod.is_ending]  # their replicas are no reserve
    givers: list[Pod] = []
    for taker in sorted(takers, key=lambda pod: -pod.cards):
        usable = [pod for pod in pods if pod.holds_cards and pod not in (*lost, *givers) and taker.shares_nodes_with(pod)]
        choices = list(_choices(taker, usable, replicas, gone=[*lost, *givers], may_stop=may_stop))
        if enough := [choice for choice in choices if cards_of(choice) >= taker.cards]:
            givers += min(enough, key=cards_of)
        elif not may_stop and not givers:  # that node may have free cards too, which cannot be seen from a namespace
            givers += max(choices, key=cards_of, default=[])
    return givers


def cards_of(pods: Sequence[Pod]) -> int:
    return sum(pod.cards for pod in pods if pod.holds_cards)


def _choices(taker: Pod, pods: Sequence[Pod], replicas: Sequence[Replica], *, gone: Sequence[Pod], may_stop: bool) -> Iterator[list[Pod]]:
    """Yield for each node the pods that can go, until their cards suffice for the taker. Those that have the fewest replicas go first."""
    ordered = sorted(pods, key=lambda pod: (sum(replica.address == pod.address for replica in replicas), pod.name))
    for node in dict.fromkeys(pod.node for pod in ordered):
        chosen: list[Pod] = []
        for pod in (each for each in ordered if each.node == node):
            if cards_of(chosen) < taker.cards and _is_spare(pod, replicas, gone=[*gone, *chosen], may_stop=may_stop):
                chosen.append(pod)
        yield chosen


def _is_spare(pod: Pod, replicas: Sequence[Replica], *, gone: Sequence[Pod], may_stop: bool) -> bool:
    """Return whether each deployment on a pod also runs on one that stays."""
    leaving = {each.address for each in (pod, *gone)}
    staying = {each.place for each in replicas if each.state == "RUNNING" and each.address not in leaving}
    own = [each for each in replicas if each.address and each.address == pod.address and each.state != "STOPPING"]
    return all(each.place in staying for each in own if each.is_of_api or not may_stop)
