"""Copy each pool's minimum and maximum number of pods from a RayService to its running RayCluster.

A pool is a KubeRay worker group. KubeRay updates a RayCluster when it differs from its RayService, but that comparison
ignores a group's minimum, maximum and tolerations. So without this file, changing only those values would have no effect.
Tolerations are not copied; a change of them is only reported.
"""

from collections.abc import Iterator

from aiprod.kubernetes.cluster.api_server import JSON_PATCH, ApiServer, KubernetesError
from aiprod.kubernetes.cluster.service import Cluster, Service, ray_path


def resize_pools(server: ApiServer, service: Service) -> Iterator[str]:
    """Resize the pools of the service's cluster. Yield a message for each resized pool, and each pool with outdated tolerations.

    During an upgrade, only the new ("pending") cluster is resized.
    """
    wanted = {pool.name: pool for pool in service.pools}
    if (cluster := service.pending or service.active) is None:
        return
    for index, pool in enumerate(cluster.pools):
        wanted_pool = wanted.get(pool.name, pool)
        subject = f"raycluster.ray.io/{cluster.name} pool {pool.name}"
        if (wanted_pool.minimum, wanted_pool.maximum) != (pool.minimum, pool.maximum):
            _resize(server, cluster, namespace=service.namespace, index=index, minimum=wanted_pool.minimum, maximum=wanted_pool.maximum)
            yield f"{subject}: min {pool.minimum} -> {wanted_pool.minimum}, max {pool.maximum} -> {wanted_pool.maximum}"
        if wanted_pool.tolerations != pool.tolerations:
            yield f"{subject} keeps its tolerations: changed ones reach only a new cluster, which any other change of the pods starts"


def _resize(server: ApiServer, cluster: Cluster, *, namespace: str, index: int, minimum: int, maximum: int) -> None:
    # Patch only these two fields, because Ray's autoscaler writes the group's `replicas` and its list of pods to delete.
    # KubeRay itself keeps `replicas` between the new minimum and maximum.
    group = f"/spec/workerGroupSpecs/{index}"
    name = cluster.pools[index].name
    patch = [
        {"op": "test", "path": f"{group}/groupName", "value": name},
        {"op": "add", "path": f"{group}/minReplicas", "value": minimum},
        {"op": "add", "path": f"{group}/maxReplicas", "value": maximum},
    ]
    try:
        server.patch(ray_path(namespace, "rayclusters", cluster.name), patch, content_type=JSON_PATCH)
    except KubernetesError as error:
        problem = f"the manifests are applied, but pool {name} of cluster {cluster.name} keeps its min and max"
        raise KubernetesError(f"{problem}: {error}. Apply again to change them") from error
