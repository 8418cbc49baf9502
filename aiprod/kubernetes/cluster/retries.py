"""Clear failed downloads and failed cluster starts, so that `aiprod k8s apply` retries them.

Kubernetes never reruns a failed Job, and Serve never retries a config that it has given up on.
"""

from collections.abc import Iterator, Sequence

from aiprod.kubernetes.cluster.api_server import ApiServer
from aiprod.kubernetes.cluster.companions import jobs_path, read_companions
from aiprod.kubernetes.cluster.manifests import Manifest
from aiprod.kubernetes.cluster.service import Service
from aiprod.kubernetes.supervisor.clusters import give_up_pending


def delete_failed_downloads(server: ApiServer, manifests: Sequence[Manifest]) -> Iterator[str]:
    """Delete each failed Job that downloads weights, so that applying the manifests recreates it. Yield a message for each."""
    for job in (each for each in manifests if each.kind == "Job"):
        # The companions are the objects that a RayService depends on, such as its download Jobs.
        companions = read_companions(server, namespace=job.namespace)
        if f"job/{job.name}" in companions.failed_jobs:
            server.delete(f"{jobs_path(job.namespace)}/{job.name}")
            yield f"{job} has failed, and starts again"


def give_up_failed_start(server: ApiServer, before: Service | None) -> Iterator[str]:
    """Make KubeRay abandon a new cluster that has failed to start, and yield a message if that was done.

    `before` is the RayService as it was before `aiprod k8s apply` changed it. `before.pending` is its new cluster, which
    does not serve yet. KubeRay starts another cluster in its place, unless the serving cluster already runs the applied spec.
    """
    # `give_up_pending` changes the RayService. It returns False if the cluster is not pending any more.
    if before and before.pending and before.pending.has_failed and give_up_pending(server, before, before.pending):
        yield f"raycluster.ray.io/{before.pending.name} has failed to start, and is given up"
