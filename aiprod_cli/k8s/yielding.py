"""a cluster that is not favoured -> its cards go to the one that is, and it is deleted if it was replaced or given up"""

from collections.abc import Callable, Sequence
from time import monotonic

from aiprod_cli.k8s import clusters
from aiprod_cli.k8s.api_server import ApiServer, KubernetesError
from aiprod_cli.k8s.handover import cards_of, choose_givers, is_stuck
from aiprod_cli.k8s.replicas import Replica, count_open_calls, read_replicas
from aiprod_cli.k8s.service import HEAD, Cluster, Pod, Service

SETTLE_SECONDS = 15.0  # after a card is free; Kubernetes' scheduler tries a waiting pod again within 10
STUCK_SECONDS = 30.0  # before videos are paused; a replica takes a while to appear in a pod that has started
HOPELESS_SECONDS = 300.0  # after which a cluster that is stuck with all cards that it can get has failed
MUTE_SECONDS = 300.0  # after which a head that does not answer keeps no card; leases requeue its jobs
ROUTING_SECONDS = 10.0  # until all nodes route new connections to the cluster that the Service has switched to
MOVING_SECONDS = 15.0  # until kept connections have moved, and the proxies' metrics show it


class Spell:
    """Measures for how long something has been so at every look."""

    def __init__(self) -> None:
        self._began: float | None = None

    def seconds(self, is_so: bool) -> float:
        if not is_so:
            self._began = None
            return 0.0
        if self._began is None:
            self._began = monotonic()
        return monotonic() - self._began


class Yielding:
    """Follows one cluster while it has one role, and another one is favoured. Another supervisor finds out again what this has seen."""

    def __init__(self, server: ApiServer, *, say: Callable[[str], None]) -> None:
        self._server, self._say = server, say
        self._is_empty = False  # drained, and seen without a job
        self._is_mute = False
        self._has_moved_connections = False
        self._cards_due = 0  # that the favoured cluster holds once it has taken all that were freed for it
        self._cards_taken = 0  # the most that it has held
        self._settled, self._stuck, self._faulty, self._retired, self._moved = (Spell() for _ in range(5))

    def step(self, service: Service, cluster: Cluster, favoured: Cluster) -> None:
        """Take the next step. Raises KubernetesError."""
        act = self._retire if cluster in service.retiring else self._hand_over
        try:
            act(service, cluster, favoured)
        except KubernetesError:
            if not self._is_mute and self._faulty.seconds(True) >= MUTE_SECONDS:
                self._is_mute = True
                self._say(f"cluster {cluster.name} does not answer, and its jobs will get another attempt")
            raise
        self._faulty.seconds(False)

    def _hand_over(self, service: Service, cluster: Cluster, favoured: Cluster) -> None:
        """Give up spare pods first. Give up the last replica of a stage only when nothing else lets the favoured cluster run."""
        is_active = cluster is service.active
        if not is_active and cluster.has_failed and not self._is_empty:
            self._drain(service, cluster, self._replicas(service, cluster))
        takers = _takers(service, cluster, favoured)
        if not takers and not (is_active and cluster.is_gated):
            return
        clusters.close_gates(self._server, service, cluster, [pool for pool in cluster.pools if any(map(pool.suits, takers))])
        replicas = self._replicas(service, cluster)
        clusters.hurry(self._server, service, cluster, replicas)
        if not self._has_settled(service):
            self._stuck.seconds(False)
            return
        pods, why = service.pods_in(cluster), f"hands its cards to cluster {favoured.name}"
        if not is_active:
            givers = choose_givers(takers, pods, [], may_stop=True)  # no replica of it is needed, not even of the API
            if givers and self._drain(service, cluster, replicas):
                self._release(service, givers, why)
            return
        # Freed cards that nobody of ours took were of no use, or went to others. More would go the same way.
        self._cards_taken = max(self._cards_taken, cards_of(service.pods_in(favoured)))
        self._cards_due = max(self._cards_due, self._cards_taken)
        untaken = self._cards_due - self._cards_taken
        stuck_seconds = self._stuck.seconds(self._is_stuck(service, favoured))
        if untaken <= max((pod.cards for pod in takers), default=0) and (spare := choose_givers(takers, pods, replicas, may_stop=False)):
            self._release(service, spare, why)
        elif not untaken and (last := choose_givers(takers, pods, replicas, may_stop=True)):
            if stuck_seconds >= STUCK_SECONDS and self._drain(service, cluster, replicas):
                self._release(service, last, why)
        elif stuck_seconds >= HOPELESS_SECONDS:
            clusters.note_hopeless(self._server, service, favoured)
            self._say(f"cluster {favoured.name} does not start with the cards that it can get")

    def _retire(self, service: Service, cluster: Cluster, favoured: Cluster) -> None:
        """Give up a cluster's cards when its jobs have ended, and the rest when its calls have."""
        pods, retired_seconds = service.pods_in(cluster), self._retired.seconds(True)
        clusters.close_gates(self._server, service, cluster, cluster.pools)
        if replicas := self._replicas(service, cluster):
            if not self._has_moved_connections and retired_seconds >= ROUTING_SECONDS:
                clusters.move_connections(self._server, service, cluster)
                self._has_moved_connections = True
            moved_seconds = self._moved.seconds(self._has_moved_connections)
            clusters.hurry(self._server, service, cluster, replicas)
            if not self._drain(service, cluster, replicas):
                takers = _takers(service, cluster, favoured) if self._has_settled(service) else []
                self._release(service, choose_givers(takers, pods, replicas, may_stop=False), f"hands its cards to cluster {favoured.name}")
                return
            self._release(service, [pod for pod in pods if pod.holds_cards and not (pod.is_ending or pod.has_api)], "returns its cards")
            if moved_seconds < MOVING_SECONDS or count_open_calls(self._server, service, cluster):
                return
            clusters.close_connections(self._server, service, cluster)
        clusters.delete(self._server, service, cluster)
        self._say(f"cluster {cluster.name} is deleted")

    def _is_stuck(self, service: Service, favoured: Cluster) -> bool:
        try:
            return is_stuck(favoured, service.pods_in(favoured), self._replicas_of(service, favoured))
        except KubernetesError:  # its head is away, which is no fault of the cluster that yields
            return False

    def _has_settled(self, service: Service) -> bool:
        """Return whether all cards that were given up are free, and waiting pods have had their chance."""
        return self._settled.seconds(not any(pod.holds_cards and pod.is_ending for pod in service.pods)) >= SETTLE_SECONDS

    def _replicas(self, service: Service, cluster: Cluster) -> list[Replica]:
        return [] if self._is_mute else self._replicas_of(service, cluster)

    def _replicas_of(self, service: Service, cluster: Cluster) -> list[Replica]:
        """Ask a cluster's head, unless no worker has started: that head may never answer."""
        has_workers = any(pod.pool != HEAD and pod.has_started for pod in service.pods_in(cluster))
        return read_replicas(self._server, service, cluster) if has_workers else []

    def _drain(self, service: Service, cluster: Cluster, replicas: Sequence[Replica]) -> bool:
        """Drain a cluster, and return whether it holds no job."""
        if self._is_empty or not any(each.is_of_api and each.state != "STARTING" for each in replicas):
            return True
        jobs = clusters.drain(self._server, service, cluster)
        if not cluster.is_drained:
            self._say(f"cluster {cluster.name} claims no more jobs, and holds {jobs}")
        self._is_empty = not jobs
        return self._is_empty

    def _release(self, service: Service, pods: Sequence[Pod], why: str) -> None:
        for pod in pods:
            clusters.end_pod(self._server, service, pod, has_jobs=not (self._is_empty or self._is_mute))
            self._cards_due += pod.cards
            self._settled.seconds(False)
            self._stuck.seconds(False)
            self._say(f"pod {pod.name} {why}")


def _takers(service: Service, cluster: Cluster, favoured: Cluster) -> list[Pod]:
    """Return the favoured cluster's pods that wait for cards of a kind that `cluster` may have."""
    return [pod for pod in service.pods_in(favoured) if pod.lacks_cards and any(pool.suits(pod) for pool in cluster.pools)]
