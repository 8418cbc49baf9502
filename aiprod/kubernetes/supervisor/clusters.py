"""Perform the supervisor's actions on a RayCluster: abandon it, free its GPUs, drain it, and delete it."""

import re
from collections.abc import Collection, Sequence
from urllib.parse import quote

from aiprod.kubernetes.cluster.api_server import JSON_PATCH, MERGE_PATCH, ApiServer, KubernetesError, Object
from aiprod.kubernetes.cluster.pod_commands import DRAIN_SECONDS, run_in_head, run_in_pod
from aiprod.kubernetes.cluster.replicas import Replica
from aiprod.kubernetes.cluster.service import (
    CAUSE_ANNOTATION,
    DRAINED_ANNOTATION,
    GIVEN_UP_ANNOTATION,
    HANDOVER_GATE,
    LOST_ANNOTATION,
    RECOVERING,
    SERVE_LABEL,
    Cluster,
    Pod,
    Pool,
    Service,
    ray_path,
)
from deployments.api.leaving import POD_ENDING_FILE, POD_UNLISTED_FILE

HELD_JOBS = re.compile(r"claims no more jobs, and holds (\d+)")  # captures the number of unfinished jobs from `aiprod drain`
# A shell command that frees the GPUs of a terminating pod quickly. Serve would keep the pod's replicas until their
# replacements have loaded. But no replacement comes while an upgrade hands the GPUs over to another cluster.
# With the 1 s deadline, Serve lets the replicas finish their current calls, and then stops them.
DRAIN_NODE_COMMAND = (
    'ray drain-node --address "$RAY_ADDRESS" --reason DRAIN_NODE_REASON_PREEMPTION --reason-message handover --deadline-remaining-seconds 1'
)
# A shell command that kills Serve's proxy in a pod.
KILL_PROXY_COMMAND = 'cd /proc; for each in [0-9]*; do if grep -qs "^ray::ProxyActor" $each/cmdline; then kill -KILL $each; fi; done'
# The grace period of a deleted pod whose Serve proxy may still be passing requests on. Serve stops an idle proxy 30 s
# after the replicas in its pod.
PROXY_SECONDS = 60


def give_up_pending(server: ApiServer, service: Service, cluster: Cluster) -> bool:
    """Abort an upgrade: make KubeRay abandon the new cluster, which it calls "pending". Return False if `cluster` is not pending.

    The only way to do that is to clear the pending cluster from the RayService's status. KubeRay then compares the
    RayService's spec with the active cluster, and starts a new cluster only if the two differ.
    """
    patch = [
        {"op": "test", "path": "/status/pendingServiceStatus/rayClusterName", "value": cluster.name},
        {"op": "replace", "path": "/status/pendingServiceStatus", "value": {}},
    ]
    try:
        server.patch(f"{ray_path(service.namespace, 'rayservices', service.name)}/status", patch, content_type=JSON_PATCH)
    except KubernetesError as error:
        if error.status == 422:  # the patch's "test" has failed
            return False
        raise
    return True


def close_gates(server: ApiServer, service: Service, cluster: Cluster, pools: Sequence[Pool]) -> None:
    """Put a scheduling gate on the future pods of these pools, so that they take no GPUs.

    Lowering a pool's maximum would not work, because Ray's autoscaler would then choose which pods to end.
    """
    _set_gates(server, service, cluster, {pool.name for pool in pools if pool.gpus}, is_closed=True)


def open_gates(server: ApiServer, service: Service, cluster: Cluster) -> None:
    _set_gates(server, service, cluster, {pool.name for pool in cluster.pools}, is_closed=False)


def end_pod(server: ApiServer, service: Service, pod: Pod, *, has_jobs: bool) -> None:
    """Delete a pod. It gets its whole grace period only if it runs the API, or may hold steps and latents of unfinished jobs."""
    if pod.has_started and (has_jobs or pod.has_api):
        server.delete(pod_path(service, pod))
    else:
        # KubeRay's container that waits for the head ignores SIGTERM, and would hold a GPU for all that time.
        seconds = PROXY_SECONDS if pod.has_started and pod.takes_calls else 1
        server.delete(pod_path(service, pod), gracePeriodSeconds=str(seconds))


def hasten_shutdown(server: ApiServer, service: Service, cluster: Cluster, replicas: Sequence[Replica]) -> None:
    """Run DRAIN_NODE_COMMAND in each terminating GPU pod, so that its replicas finish their calls and take no more."""
    working = {replica.address for replica in replicas if replica.state != "STOPPING"}
    for pod in service.pods_in(cluster):
        if pod.holds_gpus and pod.is_terminating and pod.has_started and pod.address in working:
            run_in_pod(server, service, pod, ["sh", "-c", DRAIN_NODE_COMMAND])


def stop_routing_to(server: ApiServer, service: Service, pod: Pod) -> None:
    """Take a pod out of the Service. A call that passed through it would end with it, or hold its GPUs.

    Named target ports would do that too, but then Kubernetes switches between clusters in two steps, and refuses calls in between.
    """
    server.patch(pod_path(service, pod), {"metadata": {"labels": {SERVE_LABEL: "false"}}}, content_type=MERGE_PATCH)


def move_connections(server: ApiServer, service: Service, cluster: Cluster) -> None:
    """Tell the clients of a cluster that the Service has left to connect again."""
    for pod in service.pods_in(cluster):
        if pod.has_api and pod.has_started:
            run_in_pod(server, service, pod, ["touch", str(POD_ENDING_FILE), str(POD_UNLISTED_FILE)])


def close_connections(server: ApiServer, service: Service, cluster: Cluster) -> None:
    """End a cluster's proxies, and so the connections that have not moved.

    Otherwise a proxy could outlive the ingress, and take calls that nobody answers.
    """
    for pod in service.pods_in(cluster):
        if pod.takes_calls and pod.has_started and not pod.is_overdue:
            run_in_pod(server, service, pod, ["sh", "-c", KILL_PROXY_COMMAND])


def delete(server: ApiServer, service: Service, cluster: Cluster) -> None:
    """Delete a cluster that holds no job, and answers no call. Its gates must be closed.

    A kubelet keeps the first grace period that it hears of, which may be KubeRay's long one. So the pods with GPUs go before the cluster.
    """
    pods = service.pods_in(cluster)
    for pod in (each for each in pods if each.holds_gpus):
        server.delete(pod_path(service, pod), gracePeriodSeconds="1")
    server.delete(ray_path(service.namespace, "rayclusters", cluster.name))
    for pod in (each for each in pods if not each.holds_gpus):
        server.delete(pod_path(service, pod), gracePeriodSeconds="1")


def drain(server: ApiServer, service: Service, cluster: Cluster) -> int:
    """Tell a cluster to claim no more jobs, and return how many it holds."""
    if not cluster.is_drained:
        _annotate(server, service, cluster, {DRAINED_ANNOTATION: "true"})  # first, so that a drain is undone even if its answer is lost
    said = "".join(run_in_head(server, service, cluster.name, ["aiprod", "drain"], seconds=DRAIN_SECONDS))
    if (held := HELD_JOBS.search(said)) is None:
        raise KubernetesError(f"`aiprod drain` in cluster {cluster.name} does not say how many jobs it holds: {said[-200:]}")
    return int(held[1])


def undo_drain(server: ApiServer, service: Service, cluster: Cluster) -> None:
    for _ in run_in_head(server, service, cluster.name, ["aiprod", "drain", "--undo"], seconds=DRAIN_SECONDS):
        pass
    _annotate(server, service, cluster, {DRAINED_ANNOTATION: RECOVERING})


def mark_recovered(server: ApiServer, service: Service, cluster: Cluster) -> None:
    _annotate(server, service, cluster, {DRAINED_ANNOTATION: None})


def mark_given_up(server: ApiServer, service: Service, cluster: Cluster, *, waited_for: str | None = None) -> None:
    """Mark a pending cluster as failed, until the service changes. Serve itself waits for resources and for weights for ever."""
    _annotate(server, service, cluster, {GIVEN_UP_ANNOTATION: service.attempt, CAUSE_ANNOTATION: waited_for})


def mark_lost(server: ApiServer, service: Service, cluster: Cluster, *, is_lost: bool) -> None:
    _annotate(server, service, cluster, {LOST_ANNOTATION: "true" if is_lost else None})


def pod_path(service: Service, pod: Pod) -> str:
    return f"/api/v1/namespaces/{quote(service.namespace)}/pods/{pod.name}"


def _set_gates(server: ApiServer, service: Service, cluster: Cluster, pools: Collection[str], *, is_closed: bool) -> None:
    patch: list[Object] = []
    for index, pool in enumerate(cluster.pools):
        if pool.name in pools and (HANDOVER_GATE in pool.gates) != is_closed:
            group = f"/spec/workerGroupSpecs/{index}"
            gates = [each for each in pool.gates if each != HANDOVER_GATE] + [HANDOVER_GATE] * is_closed
            patch.append({"op": "test", "path": f"{group}/groupName", "value": pool.name})
            patch.append({"op": "add", "path": f"{group}/template/spec/schedulingGates", "value": gates})
    if patch:
        server.patch(ray_path(service.namespace, "rayclusters", cluster.name), patch, content_type=JSON_PATCH)
    # KubeRay replaces the pods that wait, with the gate or without.
    for pod in service.pods_in(cluster):
        if pod.pool in pools and pod.node is None and pod.is_gated != is_closed:
            server.delete(pod_path(service, pod))


def _annotate(server: ApiServer, service: Service, cluster: Cluster, annotations: Object) -> None:
    patch = {"metadata": {"annotations": annotations}}
    server.patch(ray_path(service.namespace, "rayclusters", cluster.name), patch, content_type=MERGE_PATCH)
