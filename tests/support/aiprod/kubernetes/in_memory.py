"""A stand-in for Kubernetes with one RayService: objects in memory, one node, and a clock.

It offers the methods of `ApiServer`. Tests play KubeRay; tests/kuberay has the real programs.
"""

import json
from collections import Counter, defaultdict
from copy import deepcopy
from typing import NamedTuple

from aiprod.kubernetes.cluster.api_server import APPLY_PATCH, JSON_PATCH, KubernetesError

SERVICE = "/apis/ray.io/v1/namespaces/aiprod/rayservices/aiprod"
CLUSTERS = "/apis/ray.io/v1/namespaces/aiprod/rayclusters"
PODS = "/api/v1/namespaces/aiprod/pods"
MAPS = "/api/v1/namespaces/aiprod/configmaps"
DOWNLOAD = "/apis/batch/v1/namespaces/aiprod/jobs/weights"
CREATED = {"creationTimestamp": "2026-01-01T00:00:00Z"}
NO_GPU = {"type": "PodScheduled", "status": "False", "message": "1 Insufficient nvidia.com/gpu"}
DEPLOYMENTS = {"head": (), "cpu": ("ingress", "dispatcher"), "h100": ("denoiser",)}  # by pool


class Deletion(NamedTuple):
    at: float
    grace_seconds: str | None  # None: the pod's own


class KubernetesStandIn:
    """Tests set what the heads answer, by cluster: `jobs`, `calls`, `head_states`, and whether one is `mute`."""

    def __init__(self):
        self.now = 0
        self.jobs = Counter()
        self.calls = Counter()
        self.mute = set()
        self.head_states = {}
        self.drained = set()
        self.loading = set()  # pods whose replicas do not run yet
        self.lingering = set()  # pods that use their grace period
        self.deleted = {}
        self.commands = []
        self._free_gpus = 0
        groups = [{"groupName": pool, "template": _template(pool)} for pool in ("cpu", "h100")]
        config = {"headGroupSpec": {"template": _template("head")}, "workerGroupSpecs": groups}
        self.service = {
            "metadata": {"generation": 1, "annotations": {"aiprod-download": "job/weights"}},
            "spec": {"rayClusterConfig": config},
            "status": {},
        }
        self.objects = {SERVICE: self.service, f"{MAPS}/aiprod": {"data": {"GREETING": "hello"}}}

    def add_cluster(self, name, *, holds=0, wants=0, digest=None):
        """Add a cluster with the pods NAME-head and NAME-api, and NAME-0 and so on for GPUs."""
        annotations = {"ray.io/hash-without-replicas-and-workers-to-delete": digest or name}
        self.objects[f"{CLUSTERS}/{name}"] = {
            "apiVersion": "ray.io/v1",
            "kind": "RayCluster",
            "metadata": {"name": name, "uid": name, "annotations": annotations},
            "spec": deepcopy(self.service["spec"]["rayClusterConfig"]),
        }
        start_pod(self.add_pod(f"{name}-head", "head"))
        start_pod(self.add_pod(f"{name}-api", "cpu"))
        pods = [self.add_pod(f"{name}-{number}") for number in range(holds + wants)]
        for pod in pods[:holds]:
            start_pod(pod)

    def add_pod(self, name, pool="h100"):
        """Add a waiting pod, from the present template of the cluster that its name begins with."""
        cluster = name.partition("-")[0]
        spec = self.objects[f"{CLUSTERS}/{cluster}"]["spec"]
        groups = {group["groupName"]: group for group in spec["workerGroupSpecs"]}
        labels = {
            "ray.io/cluster": cluster,
            "ray.io/group": pool,
            "ray.io/node-type": "head" if pool == "head" else "worker",
            "ray.io/serve": str(pool == "cpu").lower(),
            **({"aiprod-api": "yes"} if pool == "cpu" else {}),
        }
        pod = deepcopy(groups.get(pool, spec["headGroupSpec"])["template"])
        conditions = [] if pod["spec"].get("schedulingGates") else [NO_GPU]
        pod["metadata"] = {"name": name, "labels": labels, **CREATED}
        pod["status"] = {"phase": "Pending", "conditions": conditions}
        self.objects[f"{PODS}/{name}"] = pod
        return pod

    def add_download(self, *conditions):
        labels = {"app.kubernetes.io/component": "weights"}
        self.objects[DOWNLOAD] = {
            "metadata": {"name": "weights", **CREATED},
            "spec": {"selector": {}, "template": {"metadata": {"labels": labels}}},
            "status": {"conditions": [{"type": kind, "status": "True"} for kind in conditions]},
        }

    def report(self, role, cluster, **deployments):
        """Give a cluster a role, and its deployments these statuses."""
        statuses = {name: {"status": status} for name, status in deployments.items()}
        status = "RUNNING" if set(deployments.values()) == {"HEALTHY"} else "DEPLOYING"
        applications = {"wan": {"status": status, "serveDeploymentStatuses": statuses}}
        self.service["status"]["observedGeneration"] = self.service["metadata"]["generation"]
        self.service["status"][f"{role}ServiceStatus"] = {
            "rayClusterName": cluster,
            "applicationStatuses": applications if deployments else {},
        }

    def pass_time(self, seconds):
        """Remove deleted pods, and give their GPUs to the oldest pods that may take one."""
        self.now += seconds
        for name in self.deleted.keys() - self.lingering:
            self._free_gpus += name in self.gpu_holders
            self.objects.pop(f"{PODS}/{name}", None)
        for pod in self.items(PODS):
            if self._free_gpus and NO_GPU in pod["status"]["conditions"]:
                self._free_gpus -= 1
                start_pod(pod)

    @property
    def gpu_holders(self):
        pods = [pod["metadata"] for pod in self.items(PODS) if "nodeName" in pod["spec"]]
        return {pod["name"] for pod in pods if pod["labels"]["ray.io/group"] == "h100"}

    def ran(self, words):
        """Return the pods that ran a command with these words, each with the first time."""
        return {pod: at for at, pod, command in reversed(self.commands) if words in command}

    def find(self, path):
        return self.objects.get(path)

    def items(self, path, **selectors):
        return [found for name, found in self.objects.items() if name.startswith(f"{path}/")]

    visible_items = items

    def patch(self, path, body, *, content_type, **query):
        if content_type == APPLY_PATCH:
            self.objects.setdefault(path, {})
        change = _apply_operations if content_type == JSON_PATCH else _merge
        change(self.objects[path.removesuffix("/status")], body)

    def delete(self, path, **query):
        metadata = self.objects[path]["metadata"]
        metadata["deletionTimestamp"] = "2999-01-01T00:00:00Z"
        deletion = Deletion(self.now, query.get("gracePeriodSeconds"))
        self.deleted.setdefault(metadata["name"], deletion)

    def execute(self, command, *, pod, **options):
        cluster = pod.partition("-")[0]
        cannot_connect = command[0] == "aiprod" and self.head_states.get(cluster) == "forgotten"
        if cluster in self.mute or cannot_connect:
            raise KubernetesError("no answer")
        self.commands.append((self.now, pod, " ".join(command)))
        if command == ["aiprod", "drain"]:
            self.drained.add(cluster)
            yield f"the cluster claims no more jobs, and holds {self.jobs[cluster]}\n"
        elif command == ["aiprod", "drain", "--undo"]:
            self.drained.discard(cluster)
        elif command[-1].endswith("print(state)\n"):
            yield self.head_states.get(cluster, "whole") + "\n"
        elif command[-1].endswith("/metrics"):
            yield f'ray_serve_num_ongoing_grpc_requests{{node_id="a"}} {self.calls[cluster]}.0\n'
        elif command[-1].endswith("/applications/"):
            yield json.dumps({"applications": {"wan": {"deployments": self._deployments(cluster)}}})

    def _deployments(self, cluster):
        deployments = defaultdict(lambda: {"replicas": []})
        for pod in self.items(PODS):
            labels = pod["metadata"]["labels"]
            address = pod["status"].get("podIP")
            state = "RUNNING" if address and address not in self.loading else "STARTING"
            if labels["ray.io/cluster"] == cluster:
                for name in DEPLOYMENTS[labels["ray.io/group"]]:
                    deployments[name]["replicas"].append({"state": state, "node_ip": address})
        deployments.setdefault("denoiser", {"replicas": [{"state": "STARTING"}]})
        return deployments


def _template(pool):
    container = {
        "name": "ray",
        "envFrom": [{"configMapRef": {"name": "aiprod"}}],
        "resources": {"limits": {"nvidia.com/gpu": int(pool == "h100")}},
    }
    return {"spec": {"containers": [container], "nodeSelector": {"pool": pool}}}


def start_pod(pod, *, node="node"):
    pod["spec"]["nodeName"] = node
    pod["status"] = {
        "phase": "Running",
        "podIP": pod["metadata"]["name"],
        "conditions": [{"type": "Ready", "status": "True"}],
        "containerStatuses": [{"name": "ray", "restartCount": 0, "started": True}],
    }


def _merge(target, patch):
    for key, value in patch.items():
        if value is None:
            target.pop(key, None)
        elif isinstance(value, dict):
            _merge(target.setdefault(key, {}), value)
        else:
            target[key] = value


def _apply_operations(target, operations):
    for operation in operations:
        *parents, last = operation["path"].split("/")[1:]
        parent = target
        for key in parents:
            parent = parent[int(key) if isinstance(parent, list) else key]
        if operation["op"] != "test":
            parent[last] = operation["value"]
        elif parent.get(last) != operation["value"]:
            raise KubernetesError("the patch's test has failed", status=422)
