"""What reaches into pods: their logs, and `aiprod drain` in a head"""

import threading
from collections.abc import Iterator, Sequence
from queue import SimpleQueue
from urllib.parse import quote

import typer

from aiprod_cli.exits import err
from aiprod_cli.k8s.api_server import ApiServer, KubernetesError
from aiprod_cli.k8s.service import HEAD, Pod, Service, find_service, read_pods
from aiprod_cli.terminal import printable
from aiprod_components.errors import InvalidRequestError


def choose_pods(server: ApiServer, who: str, *, namespace: str, name: str) -> list[Pod]:
    """Return the pods of a deployment, a pool or a pod's name. A pool of the service never means the pods of another Ray cluster."""
    service, everyone = find_service(server, namespace=namespace, name=name), read_pods(server, namespace=namespace)
    wanted = (service and service.pools_of(who)) or [who]
    is_own_pool = service is not None and wanted[0] in (HEAD, *(each.name for each in service.pools))
    pods = service.pods if service and is_own_pool else everyone
    if chosen := [pod for pod in pods if who == pod.name or pod.pool in wanted]:
        return chosen
    if is_own_pool:
        pool = " or ".join(wanted)
        raise InvalidRequestError(f"pool {pool} of RayService {name} has no pod now; `aiprod k8s status` shows its pods", field="who")
    pools = ", ".join(dict.fromkeys(pod.pool for pod in everyone)) or "none"
    raise InvalidRequestError(f"namespace {namespace} has no deployment, pool or pod {who}; its pools are {pools}", field="who")


def log_lines(server: ApiServer, pods: Sequence[Pod], *, namespace: str, container: str | None, tail: int, follow: bool) -> Iterator[str]:
    """Yield the lines of the pods, each after its pod's name. Raises KubernetesError at the end if a log could not be read."""
    lines: SimpleQueue[str | None] = SimpleQueue()
    failures: list[str] = []

    def read(these: Sequence[Pod]) -> None:
        try:
            for pod in these:
                path, chosen = f"/api/v1/namespaces/{quote(namespace)}/pods/{pod.name}/log", container or pod.container
                try:
                    for line in server.lines(path, follow=follow, container=chosen, tailLines=str(tail)):
                        lines.put(f"[pod/{pod.name}/{chosen}] {line}")
                except KubernetesError as error:
                    failure = f"the log of pod {pod.name} could not be read: {error}"
                    failures.append(failure)
                    if follow and len(pods) > 1:  # the others may never end
                        err.say(f"warning: {failure}")
        finally:
            lines.put(None)

    readers = [[pod] for pod in pods] if follow else [pods]
    for these in readers:
        threading.Thread(target=read, args=[these], daemon=True).start()
    for _ in readers:
        yield from iter(lines.get, None)
    if failures:
        raise KubernetesError(". ".join(failures))


def drain_cluster(server: ApiServer, service: Service, cluster: str, *options: str, seconds: float) -> None:
    """Run `aiprod drain` in the head of one of the service's clusters, and print what it says."""
    heads = [pod for pod in service.pods if (pod.cluster, pod.pool, pod.phase) == (cluster, HEAD, "Running")]
    if not heads:
        raise KubernetesError(f"RayService {service.name} has no running head of cluster {cluster}; `aiprod k8s status` shows its pods")
    place = {"namespace": service.namespace, "pod": heads[0].name, "container": heads[0].container}
    for output in server.execute(["aiprod", "drain", *options], seconds=seconds, **place):
        typer.echo(printable(output), nl=False)
