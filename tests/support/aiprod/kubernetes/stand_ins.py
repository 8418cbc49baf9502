"""Stand-ins for what does not run beside the real API server: KubeRay's operator, and a kubelet.

The operator writes what KubeRay 1.7 does (rayservice_controller.go, common/pod.go), but only when a test tells it to.
"""

import asyncio
import copy
import json
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from itertools import count
from typing import Any

from aiohttp import web

from tests.support.aiprod.kubernetes.manifests import Document
from tests.support.cluster.apiserver import TIMEOUT, ControlPlane

NODE, OTHER_NODE = "node-1", "node-2"
RUNNING = {"api": {"status": "RUNNING", "serveDeploymentStatuses": {"ingress": {"status": "HEALTHY"}}}}
# Go leaves out no struct, however empty: a status without a cluster still has these.
NO_CLUSTER = {"rayClusterStatus": {"desiredCPU": "0", "desiredGPU": "0", "desiredMemory": "0", "desiredTPU": "0", "head": {}}}
INITIALIZING = ("False", "Initializing", "RayService is initializing")
SERVING = ("True", "NonZeroServeEndpoints", "Number of serve endpoints is greater than 0")
UPGRADING = ("True", "BothActivePendingClustersExist", "Both active and pending Ray clusters exist")
NOT_UPGRADING = ("False", "NoPendingCluster", "Active Ray cluster exists and no pending Ray cluster")

_seconds = count()


def now() -> datetime:
    """Return a time that is a second later at each call, however fast the machine is."""
    return datetime(2026, 1, 1, tzinfo=UTC) + timedelta(seconds=next(_seconds))


def pods_of(spec: Document, cluster: str) -> dict[str, Document]:
    """Return a pod of each group of a RayCluster, with the labels and the containers that KubeRay adds."""
    pods = {}
    for group in [spec["headGroupSpec"], *spec["workerGroupSpecs"]]:
        pod, name = copy.deepcopy(group["template"]), group.get("groupName", "head")
        ray = pod["spec"]["containers"][0]
        if name != "head":
            copied = {key: ray[key] for key in ("image", "securityContext", "volumeMounts")}
            pod["spec"]["initContainers"] = [{"name": "wait-gcs-ready", **copied}]
        elif options := spec.get("autoscalerOptions"):
            copied = {key: options[key] for key in ("resources", "securityContext", "volumeMounts")}
            pod["spec"]["containers"].append({"name": "autoscaler", "image": ray["image"], **copied})
        kind = {"ray.io/node-type": "head" if name == "head" else "worker", "ray.io/group": group.get("groupName", "headgroup")}
        pod["metadata"]["labels"] |= {"ray.io/cluster": cluster, "ray.io/is-ray-node": "yes", **kind}
        pod["metadata"]["labels"]["ray.io/serve"] = str(name != "head").lower()
        pod["metadata"]["name"] = f"{cluster}-{name}"
        pods[name] = pod
    return pods


def ray_pod(cluster: Document, group: Document, *, head: str, variables: dict[str, str]) -> Document:
    """Return the spec of a group's pod, with the command and the variables that KubeRay gives Ray's container."""
    spec = copy.deepcopy(group["template"]["spec"])
    container = spec["containers"][0]
    limits = container["resources"]["limits"]
    options = {"metrics-export-port": 8080, "dashboard-agent-listen-port": 52365, "num-cpus": limits["cpu"]}
    options["memory"] = int(limits["memory"].removesuffix("Gi")) << 30
    if "nvidia.com/gpu" in limits:
        options["num-gpus"] = limits["nvidia.com/gpu"]
    if "labels" in group:
        options["labels"] = ",".join(f"{key}={value}" for key, value in group["labels"].items())
    flags = ["block"]
    added = {"RAY_ADDRESS": f"{head}:6379", "RAY_DASHBOARD_ENABLE_K8S_DISK_USAGE": "1", **variables}
    if "groupName" in group:
        options["address"] = added["RAY_ADDRESS"]
    else:
        flags += ["head", "no-monitor"] if cluster.get("enableInTreeAutoscaling") else ["head"]
        added["RAY_ADDRESS"] = "127.0.0.1:6379"
        if redis := cluster.get("gcsFaultToleranceOptions"):
            options["redis-password"] = "$REDIS_PASSWORD"
            added |= {"RAY_REDIS_ADDRESS": redis["redisAddress"], "RAY_external_storage_namespace": head}
            container["env"].append({"name": "REDIS_PASSWORD", **redis["redisPassword"]})
    flags += [f"{name}={value}" for name, value in (options | group["rayStartParams"]).items()]
    start = added["KUBERAY_GEN_RAY_START_CMD"] = " --".join(["ray start", *flags])
    container["command"] = ["/bin/bash", "-c", "--", f"ulimit -n 65536; {start}"]
    container["env"] += [{"name": name, "value": value} for name, value in added.items()]
    return spec


@dataclass(frozen=True)
class StandInKubeRay:
    """KubeRay's part for the RayService `aiprod` of a namespace, and the scheduler's and the kubelet's for its pods."""

    plane: ControlPlane
    namespace: str

    @property
    def service(self) -> str:
        return f"/apis/ray.io/v1/namespaces/{self.namespace}/rayservices/aiprod"

    @property
    def clusters(self) -> str:
        return f"/apis/ray.io/v1/namespaces/{self.namespace}/rayclusters"

    @property
    def pods(self) -> str:
        return f"/api/v1/namespaces/{self.namespace}/pods"

    def add_finalizer(self, path: str | None = None) -> None:
        """Do what KubeRay does first with a RayService or a RayJob: unless it has the finalizer, write the whole typed object."""
        found = self.plane.get(path or self.service)
        finalizer = f"ray.io/{found['kind'].lower()}-finalizer"
        if finalizer in found["metadata"].setdefault("finalizers", []):
            return
        found["metadata"]["finalizers"].append(finalizer)
        spec = found["spec"]
        if "serveService" in spec:
            spec["serveService"].setdefault("status", {"loadBalancer": {}})
        for group in (spec.get("rayClusterConfig") or spec["rayClusterSpec"])["workerGroupSpecs"]:
            group.setdefault("scaleStrategy", {})
        headers = {"User-Agent": "kuberay-operator/v1.7.0"}
        self.plane.http.put(path or self.service, json=found, headers=headers).raise_for_status()

    def start_cluster(self, name: str, *, job: Document | None = None) -> None:
        """Create the RayCluster of the service or of a RayJob, with a ready pod in each group that needs any."""
        self.add_finalizer()
        owner = job or self.plane.get(self.service)
        spec = owner["spec"]["rayClusterSpec" if job else "rayClusterConfig"]
        origin = {"ray.io/originated-from-cr-name": owner["metadata"]["name"], "ray.io/originated-from-crd": owner["kind"]}
        metadata = {"name": name, "labels": owner["metadata"]["labels"] | origin}
        self.plane.create(self.clusters, {"apiVersion": "ray.io/v1", "kind": "RayCluster", "metadata": metadata, "spec": spec})
        for group in ["head", *(each["groupName"] for each in spec["workerGroupSpecs"] if each["minReplicas"])]:
            self.start_pod(name, group)

    def start_pod(self, cluster: str, group: str, *, suffix: str = "", node: str | None = NODE, ready: bool = True) -> str:
        """Create a pod, and return its name. One without a node fits none."""
        owner = self.plane.get(f"{self.clusters}/{cluster}")
        pod = pods_of(owner["spec"], cluster)[group]
        name = pod["metadata"]["name"] + suffix
        reference = {"apiVersion": "ray.io/v1", "kind": "RayCluster", "name": cluster, "uid": owner["metadata"]["uid"], "controller": True}
        pod["metadata"] |= {"name": name, "ownerReferences": [reference]}
        self.plane.create(self.pods, pod | {"spec": pod["spec"] | {"nodeName": node}})
        unschedulable = {"type": "PodScheduled", "status": "False", "message": "0/2 nodes are available: 2 Insufficient cpu."}
        running = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(ready)}]}
        started = {"imageID": "", "ready": ready, "restartCount": 0, "started": True, "state": {"running": {}}}
        running["containerStatuses"] = [{"name": each["name"], "image": each["image"], **started} for each in pod["spec"]["containers"]]
        self.plane.patch(f"{self.pods}/{name}/status", {"status": running if node else {"conditions": [unschedulable]}})
        return name

    def remove_ended_pods(self) -> None:
        for pod in self.plane.get(self.pods)["items"]:
            if "deletionTimestamp" in pod["metadata"]:
                self.plane.delete(f"{self.pods}/{pod['metadata']['name']}", gracePeriodSeconds="0")

    def report(self, *, active: str = "", pending: str = "", applications: Document | None = None) -> None:
        """Write the status of the present generation. The applications are those of the pending cluster, if there is one."""
        self.add_finalizer()
        generation, time = self.plane.get(self.service)["metadata"]["generation"], f"{now():%FT%TZ}"
        status: Document = {"observedGeneration": generation, "lastUpdateTime": time}
        for role, name in {"active": active, "pending": pending}.items():
            status[f"{role}ServiceStatus"] = NO_CLUSTER | ({"rayClusterName": name} if name else {})
        if applications:
            status["pendingServiceStatus" if pending else "activeServiceStatus"]["applicationStatuses"] = applications
        conditions = {"Ready": INITIALIZING, "UpgradeInProgress": INITIALIZING}
        if active:
            status |= {"serviceStatus": "Running", "numServeEndpoints": 1}
            conditions = {"Ready": SERVING, "UpgradeInProgress": UPGRADING if pending else NOT_UPGRADING}
        status["conditions"] = [
            {"type": kind, "status": state, "reason": reason, "message": text, "lastTransitionTime": time, "observedGeneration": generation}
            for kind, (state, reason, text) in conditions.items()
        ]
        self._write(status)

    def refuse_spec(self, message: str) -> None:
        """Find the spec invalid, which leaves the observed generation as it is."""
        status = self.plane.get(self.service).get("status") or {"activeServiceStatus": NO_CLUSTER, "pendingServiceStatus": NO_CLUSTER}
        time, others = f"{now():%FT%TZ}", [each for each in status.get("conditions", []) if each["type"] != "Ready"]
        ready = {"type": "Ready", "status": "False", "reason": "ValidationFailed", "message": message, "lastTransitionTime": time}
        self._write(status | {"conditions": [ready, *others], "lastUpdateTime": time})

    def warn(self, reason: str, note: str, *, kind: str = "RayService", name: str = "aiprod") -> None:
        """Record an Event by the API `events.k8s.io`, as KubeRay does."""
        event = {
            "metadata": {"generateName": f"{name}-"},
            "eventTime": f"{now():%FT%T.%fZ}",
            "regarding": {"apiVersion": "ray.io/v1", "kind": kind, "namespace": self.namespace, "name": name},
            "reportingController": "rayservice-controller",
            "reportingInstance": "rayservice-controller-kuberay-operator",
        }
        said = {"type": "Warning", "action": "Update", "reason": reason, "note": note}
        self.plane.create(f"/apis/events.k8s.io/v1/namespaces/{self.namespace}/events", event | said)

    def _write(self, status: Document) -> None:
        self.plane.patch(f"{self.service}/status", [{"op": "add", "path": "/status", "value": status}])


@dataclass
class StandInKubelet:
    """Answers the API server's requests for logs and commands, and runs nothing.

    Every pod has the same `log`. A command says `output`, and ends with `exit_code`, or never if that is None.
    """

    commands: list[tuple[str, str, list[str]]] = field(default_factory=list)  # pod, container, command
    log: tuple[str, ...] = ("one of POD", "two of POD", "three of POD")
    output: str = "said in the pod\n"
    exit_code: int | None = 0
    followers: asyncio.Barrier = field(default_factory=lambda: asyncio.Barrier(1))  # followed logs end when so many are open

    async def logs(self, request: web.Request) -> web.StreamResponse:
        texts = [line.replace("POD", request.match_info["pod"]) for line in self.log]
        stamp = "2026-01-01T00:00:{:02}.000000000Z " * (request.query.get("timestamps") == "true")
        lines = [f"{stamp.format(second)}{text}\n" for second, text in enumerate(texts)]
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write("".join(lines[-int(request.query.get("tailLines", len(lines))) :]).encode())
        if request.query.get("follow") == "true":
            await asyncio.wait_for(self.followers.wait(), TIMEOUT)
            await response.write(f"{stamp.format(59)}later\n".encode())
        return response

    async def execute(self, request: web.Request) -> web.StreamResponse:
        """Speak Kubernetes' channel protocol: the first byte of a message is 1 for stdout, 3 for the final Status."""
        self.commands.append((request.match_info["pod"], request.match_info["container"], request.query.getall("command")))
        socket = web.WebSocketResponse(protocols=["v4.channel.k8s.io"])
        await socket.prepare(request)
        await socket.send_bytes(b"\x01" + self.output.encode())
        if self.exit_code is None:
            await socket.receive(TIMEOUT)
            return socket
        failure: dict[str, Any] = {
            "status": "Failure",
            "reason": "NonZeroExitCode",
            "message": f"command terminated with non-zero exit code: exit code {self.exit_code}",
            "details": {"causes": [{"reason": "ExitCode", "message": str(self.exit_code)}]},
        }
        await socket.send_bytes(b"\x03" + json.dumps({"metadata": {}} | (failure if self.exit_code else {"status": "Success"})).encode())
        await socket.close()
        return socket


@contextmanager
def stand_in_kubelet(plane: ControlPlane) -> Iterator[StandInKubelet]:
    """Listen on loopback as the kubelet of two nodes."""
    kubelet, application, loop = StandInKubelet(), web.Application(), asyncio.new_event_loop()
    application.router.add_get("/containerLogs/{namespace}/{pod}/{container}", kubelet.logs)
    application.router.add_route("*", "/exec/{namespace}/{pod}/{container}", kubelet.execute)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(plane.folder / "apiserver.crt", plane.folder / "apiserver.key")  # any will do: it is not checked
    runner = web.AppRunner(application, shutdown_timeout=0.1)
    loop.run_until_complete(runner.setup())
    loop.run_until_complete(web.TCPSite(runner, "127.0.0.1", 0, ssl_context=tls).start())
    status = {
        "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": runner.addresses[0][1]}},
    }
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    try:
        for node in (NODE, OTHER_NODE):
            plane.create("/api/v1/nodes", {"metadata": {"name": node}, "status": status})
        yield kubelet
    finally:
        asyncio.run_coroutine_threadsafe(runner.cleanup(), loop).result(TIMEOUT)
        loop.call_soon_threadsafe(loop.stop)
        thread.join(TIMEOUT)
        loop.close()
        plane.delete("/api/v1/nodes")
