"""Carry `min` and `max` of the pools from a RayService to its running RayCluster

KubeRay leaves them and the tolerations out when it compares the two, so a change of these alone would reach no pod.
"""

from collections.abc import Iterator

from aiprod.kubernetes.cluster.api_server import JSON_PATCH, ApiServer, KubernetesError
from aiprod.kubernetes.cluster.service import Cluster, Service, ray_path


def resize_pools(server: ApiServer, service: Service) -> Iterator[str]:
    """Patch the cluster that is to serve the spec, and yield a line for each pool that differed from the service's."""
    wanted = {pool.name: pool for pool in service.pools}
    for cluster in filter(None, [service.pending or service.active]):
        for place, pool in enumerate(cluster.pools):
            goal, subject = wanted.get(pool.name, pool), f"raycluster.ray.io/{cluster.name} pool {pool.name}"
            if (goal.minimum, goal.maximum) != (pool.minimum, pool.maximum):
                _resize(server, cluster, namespace=service.namespace, place=place, minimum=goal.minimum, maximum=goal.maximum)
                yield f"{subject}: min {pool.minimum} -> {goal.minimum}, max {pool.maximum} -> {goal.maximum}"
            if goal.tolerations != pool.tolerations:
                yield f"{subject} keeps its tolerations: changed ones reach only a new cluster, which any other change of the pods starts"


def _resize(server: ApiServer, cluster: Cluster, *, namespace: str, place: int, minimum: int, maximum: int) -> None:
    # Field by field: `replicas` and the pods to delete are the autoscaler's, and KubeRay keeps them between the two.
    group, name = f"/spec/workerGroupSpecs/{place}", cluster.pools[place].name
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
