"""a RayService, every few seconds -> what KubeRay leaves undone

1. A head whose autoscaler has ended is replaced.
2. An upgrade to what the active cluster runs already is ended. That is how going back looks to KubeRay.
3. A cluster that was replaced or given up is drained, and then deleted.

All that matters is kept in the cluster's objects, so another supervisor can go on at any point.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from time import sleep
from typing import NoReturn

from aiprod_cli.k8s.api_server import ApiServer, KubernetesError
from aiprod_cli.k8s.clusters import drain, give_up_pending, pod_path
from aiprod_cli.k8s.replicas import count_open_calls, read_replicas
from aiprod_cli.k8s.service import HEAD, Cluster, Service, find_service, ray_path

POLL_SECONDS = 3.0


class Supervisor:
    """Looks after one RayService, and tells `say` what it does."""

    def __init__(self, server: ApiServer, *, namespace: str, name: str, say: Callable[[str], None]) -> None:
        self._server, self._namespace, self._name = server, namespace, name
        self._say = say
        self._faults: dict[str, str] = {}
        self._emptied: set[str] = set()  # drained clusters that were seen without a job

    def run(self, *, on_round: Callable[[], None]) -> NoReturn:
        while True:
            with self._trying(f"RayService {self._name}"):
                self.look()
                on_round()
            sleep(POLL_SECONDS)

    def look(self) -> None:
        """Take the next steps. Raises KubernetesError if the service cannot be read."""
        service = find_service(self._server, namespace=self._namespace, name=self._name)
        if service is None or service.is_suspended:
            return
        self._replace_broken_heads(service)
        active, pending = service.active, service.pending
        if active and pending and pending.digest and pending.digest == active.digest:
            if give_up_pending(self._server, service, pending):
                self._say(f"the upgrade is ended: cluster {active.name} runs what was applied")
            return
        for cluster in (each for each in service.retiring if not each.is_deleted):
            with self._trying(f"cluster {cluster.name}"):
                self._retire(service, cluster)

    def _replace_broken_heads(self, service: Service) -> None:
        """KubeRay lets no container of a head start again, and replaces the pod only when Ray's own has ended."""
        for cluster in service.clusters.values():
            for pod in service.pods_in(cluster):
                if pod.pool == HEAD and set(pod.ended) == {"autoscaler"} and not pod.is_ending:
                    self._server.delete(pod_path(service, pod))
                    self._say(f"pod {pod.name} is replaced: {pod.problem}")

    def _retire(self, service: Service, cluster: Cluster) -> None:
        """Delete a cluster when its jobs and its calls have ended."""
        has_replicas = any(pod.is_ready and pod.pool != HEAD for pod in service.pods_in(cluster))
        if has_replicas and (not self._is_empty(service, cluster) or count_open_calls(self._server, service, cluster)):
            return
        self._server.delete(ray_path(service.namespace, "rayclusters", cluster.name))
        # KubeRay's container that waits for the head ignores SIGTERM, and its pod would hold a card for the whole grace period.
        for pod in service.pods_in(cluster):
            if pod.phase == "Pending":
                self._server.delete(pod_path(service, pod), gracePeriodSeconds="1")
        self._emptied.discard(cluster.name)
        self._say(f"cluster {cluster.name} is deleted: it holds no job, and answers no call")

    def _is_empty(self, service: Service, cluster: Cluster) -> bool:
        """Drain a cluster, and return whether it holds no job."""
        if cluster.name in self._emptied:
            return True
        if not any(each.is_of_api and each.state == "RUNNING" for each in read_replicas(self._server, service, cluster)):
            return True
        jobs = drain(self._server, service, cluster)
        if not cluster.is_drained:
            self._say(f"cluster {cluster.name} claims no more jobs, and holds {jobs}")
        if not jobs:
            self._emptied.add(cluster.name)
        return not jobs

    @contextmanager
    def _trying(self, subject: str) -> Iterator[None]:
        """Say a fault once, and go on: the next round begins anew, and one cluster must not hold up the others."""
        try:
            yield
        except KubernetesError as error:
            if self._faults.get(subject) != str(error):
                self._say(f"warning: {subject}: {error}")
            self._faults[subject] = str(error)
        else:
            self._faults.pop(subject, None)
