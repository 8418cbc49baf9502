"""Run commands, such as `aiprod drain`, in the pods of a RayService, as `kubectl exec` does."""

from collections.abc import Iterator, Sequence

from aiprod.kubernetes.cluster.api_server import ApiServer, KubernetesError
from aiprod.kubernetes.cluster.service import HEAD, Pod, Service

DRAIN_SECONDS = 120  # timeout for `aiprod drain` to start and to notify the dispatchers
COMMAND_SECONDS = 60  # timeout for the short commands of `run_in_pod`


def run_in_head(server: ApiServer, service: Service, cluster: str, command: Sequence[str], *, seconds: float) -> Iterator[str]:
    """Run a command in the head pod of the Ray cluster named `cluster`, and yield its output. Raises KubernetesError.

    During an upgrade, a RayService has two clusters. `seconds` is the command's timeout.
    """
    heads = [pod for pod in service.pods if (pod.cluster, pod.pool, pod.phase) == (cluster, HEAD, "Running")]
    if not heads:
        raise KubernetesError(f"RayService {service.name} has no running head of cluster {cluster}; `aiprod k8s status` shows its pods")
    return server.execute(command, seconds=seconds, namespace=service.namespace, pod=heads[0].name, container=heads[0].container)


def run_in_pod(server: ApiServer, service: Service, pod: Pod, command: Sequence[str]) -> None:
    """Run a short command in the pod's Ray container, wait for its end, and discard its output. Raises KubernetesError."""
    for _ in server.execute(command, seconds=COMMAND_SECONDS, namespace=service.namespace, pod=pod.name, container=pod.container):
        pass
