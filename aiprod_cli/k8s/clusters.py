"""Change the RayClusters of a service: give up a pending one, and drain one."""

import re
from urllib.parse import quote

from aiprod_cli.k8s.api_server import JSON_PATCH, MERGE_PATCH, ApiServer, KubernetesError
from aiprod_cli.k8s.in_pods import DRAIN_SECONDS, run_in_head
from aiprod_cli.k8s.service import DRAINED, Cluster, Pod, Service, ray_path

HELD_JOBS = re.compile(r"claims no more jobs, and holds (\d+)")  # as `aiprod drain` prints it


def give_up_pending(server: ApiServer, service: Service, cluster: Cluster) -> bool:
    """Make KubeRay forget a pending cluster, and return whether it still was that.

    KubeRay then compares the spec with the active cluster, and starts another only if they differ. It has no other way to end an upgrade.
    """
    patch = [
        {"op": "test", "path": "/status/pendingServiceStatus/rayClusterName", "value": cluster.name},
        {"op": "replace", "path": "/status/pendingServiceStatus", "value": {}},
    ]
    try:
        server.patch(f"{ray_path(service.namespace, 'rayservices', service.name)}/status", patch, content_type=JSON_PATCH)
    except KubernetesError as error:
        if error.status == 422:
            return False
        raise
    return True


def drain(server: ApiServer, service: Service, cluster: Cluster) -> int:
    """Tell a cluster to claim no more jobs, and return how many it holds."""
    said = "".join(run_in_head(server, service, cluster.name, ["aiprod", "drain"], seconds=DRAIN_SECONDS))
    if (held := HELD_JOBS.search(said)) is None:
        raise KubernetesError(f"`aiprod drain` in cluster {cluster.name} does not say how many jobs it holds: {said[-200:]}")
    if not cluster.is_drained:
        patch = {"metadata": {"annotations": {DRAINED: "true"}}}
        server.patch(ray_path(service.namespace, "rayclusters", cluster.name), patch, content_type=MERGE_PATCH)
    return int(held[1])


def pod_path(service: Service, pod: Pod) -> str:
    return f"/api/v1/namespaces/{quote(service.namespace)}/pods/{pod.name}"
