"""A stand-in for everything around the supervisor: KubeRay, Ray's autoscaler, the scheduler, kubelets, Serve and a queue of jobs.

Times, and the order in which pods are scheduled, are random. tests/kuberay has the real programs.
"""

import json
from collections import defaultdict
from dataclasses import dataclass
from hashlib import sha256
from itertools import count

from aiprod.kubernetes.cluster.api_server import KubernetesError
from tests.support.aiprod.kubernetes.in_memory import CLUSTERS, PODS, KubernetesStandIn, start_pod

TICK = 5
GPU = "nvidia.com/gpu"
MEMORY = 100  # of a node, for each of its GPUs
DELETION_DELAY = 900  # after which KubeRay deletes a replaced cluster itself
FAULTS = ("its stage fails", "its stage never loads", "its pods never start", "another gate holds its pods")


@dataclass(frozen=True)
class Spec:
    """A config: the GPUs and memory of a pod, the pods that it starts with, and what is wrong with it."""

    gpus: int
    memory: int
    first: int
    fault: str | None = None


class SimulatedSite(KubernetesStandIn):
    """`nodes` has the GPUs of each node. `given_up` lists the serving pods that the supervisor has deleted during an upgrade."""

    def __init__(self, nodes, spec, random, *, may_read_nodes):
        super().__init__()
        self.nodes = {f"node{number}": gpus for number, gpus in enumerate(nodes)}
        self.random = random
        self.may_read_nodes = may_read_nodes
        self.has_backlog = False
        self.active = self.pending = None
        self.specs = {}  # by cluster
        self.lost = set()  # clusters without Ray's state
        self.given_up = []
        self.stranded = []  # clusters that lost their last replica while they held jobs
        self._numbers = count()
        self._have_run = set()
        self._due = {}  # (pod or cluster, event) -> time
        self._held = defaultdict(list)  # the remaining seconds of each cluster's jobs
        self.apply(spec)

    def apply(self, spec):
        self.spec = spec
        template = self.service["spec"]["rayClusterConfig"]["workerGroupSpecs"][1]["template"]
        template["metadata"] = {"annotations": {"config": repr(spec)}}
        template["spec"]["containers"][0]["resources"] = {"limits": {GPU: spec.gpus}, "requests": {"memory": spec.memory}}
        template["spec"]["schedulingGates"] = [{"name": "kueue"}] * (spec.fault == "another gate holds its pods")
        self.service["metadata"]["generation"] += 1

    def room_for(self, spec):
        """Return how many of a config's pods the empty nodes hold."""
        return sum(min(gpus // spec.gpus, MEMORY * gpus // spec.memory) for gpus in self.nodes.values())

    def workers(self, cluster):
        return [pod for pod in self._pods(cluster) if pod["metadata"]["labels"]["ray.io/group"] == "h100"]

    def serving(self, cluster):
        """Return the names of a cluster's pods with a running replica."""
        names = [pod["status"].get("podIP") for pod in self.workers(cluster)]
        return [name for name in names if name and name not in self.loading and name not in self.deleted and cluster not in self.lost]

    @property
    def clusters(self):
        return [each["metadata"]["name"] for each in self.items(CLUSTERS)]

    def tick(self):
        self.now += TICK
        self._reconcile()
        for cluster in self.clusters:
            self._scale(cluster)
            self._work(cluster)
        for pod in self.random.sample(self.items(PODS), len(self.items(PODS))):
            self._move(pod)

    def find(self, path):
        if not path.startswith("/api/v1/nodes/"):
            return super().find(path)
        if not self.may_read_nodes:
            raise KubernetesError("forbidden", status=403)
        gpus = self.nodes.get(path.rpartition("/")[2], 0)
        return {"status": {"allocatable": {GPU: gpus, "memory": MEMORY * gpus}}}

    def delete(self, path, **query):
        name = path.rpartition("/")[2]
        cluster = name.partition("-")[0]
        serving = self.serving(cluster)
        if name in serving and cluster == self.active:
            self.given_up.append(name)
        if (
            self._held[cluster]
            and cluster not in self.mute | self.lost | self.head_states.keys()
            and (serving == [name] or name == cluster)
        ):
            self.stranded.append(cluster)
        if path in self.objects:
            super().delete(path, **query)

    def execute(self, command, *, pod, **options):
        if pod.partition("-")[0] in self.lost:
            if command[-1].endswith("print(state)\n"):
                return iter(["down\n"])
            raise KubernetesError("no answer")
        return super().execute(command, pod=pod, **options)

    def _pods(self, cluster):
        return [pod for pod in self.items(PODS) if pod["metadata"]["labels"]["ray.io/cluster"] == cluster]

    def _is_due(self, name, event, minimum, maximum):
        """Return whether a random time has passed since this was first asked."""
        if (name, event) not in self._due:
            self._due[name, event] = self.now + self.random.uniform(minimum, maximum)
        return self.now >= self._due[name, event]

    def _digest_of(self, cluster):
        return self.objects[f"{CLUSTERS}/{cluster}"]["metadata"]["annotations"]["ray.io/hash-without-replicas-and-workers-to-delete"]

    def _reconcile(self):
        """Do what KubeRay does."""
        digest = sha256(json.dumps(self.service["spec"]["rayClusterConfig"], sort_keys=True).encode()).hexdigest()
        if not self.service["status"].get("pendingServiceStatus"):
            self.pending = None
        if self.pending in self.lost:  # its head answers with an error, and KubeRay returns before it writes any status
            return
        compared = self.pending or self.active
        if compared is None or self._digest_of(compared) != digest:
            self.pending = f"cluster{next(self._numbers)}"
            self.specs[self.pending] = self.spec
            self.add_cluster(self.pending, digest=digest)
        if self.pending in self._have_run:
            self.active, self.pending = self.pending, None
        self.report("active", self.active or "", **({} if self.pending else self._statuses(self.active)))
        self.report("pending", self.pending or "", **(self._statuses(self.pending) if self.pending else {}))
        for cluster in self.clusters:
            is_retired = cluster not in (self.active, self.pending) and self._is_due(cluster, "deleted", DELETION_DELAY, DELETION_DELAY)
            if is_retired or cluster in self.deleted:
                self._held[cluster].clear()
                for pod in self._pods(cluster):
                    KubernetesStandIn.delete(self, f"{PODS}/{pod['metadata']['name']}")
                del self.objects[f"{CLUSTERS}/{cluster}"]

    def _statuses(self, cluster):
        if cluster in self.lost or not self._is_due(cluster, "built", 20, 60):
            return {}
        spec = self.specs[cluster]
        has_failed = spec.fault == "its stage fails" and any(self._is_loaded(pod) for pod in self.workers(cluster))
        if len(self.serving(cluster)) >= spec.first:
            self._have_run.add(cluster)
        denoiser = "DEPLOY_FAILED" if has_failed or (cluster, "failed") in self._due else "UPDATING"
        if has_failed:
            self._due[cluster, "failed"] = self.now
        is_healthy = cluster in self._have_run and self.serving(cluster)
        return {"ingress": "HEALTHY", "dispatcher": "HEALTHY", "denoiser": "HEALTHY" if is_healthy else denoiser}

    def _is_loaded(self, pod):
        return "podIP" in pod["status"] and self._is_due(pod["metadata"]["name"], "loaded", 10, 200)

    def _scale(self, cluster):
        """Ask for the first pods, and under a backlog for one more than there is room for."""
        spec = self.specs[cluster]
        if not self._is_due(cluster, "built", 20, 60):
            return
        wanted = self.room_for(spec) + 1 if self.has_backlog and cluster in self._have_run else spec.first
        for _ in range(wanted - sum(pod["metadata"]["name"] not in self.deleted for pod in self.workers(cluster))):
            self.add_pod(f"{cluster}-{next(self._numbers)}")["status"]["conditions"] = []

    def _work(self, cluster):
        replicas = len(self.serving(cluster))
        held = self._held[cluster]
        held[:replicas] = [left - TICK for left in held[:replicas] if left > TICK]
        if self.has_backlog and cluster not in self.drained and len(held) < replicas:
            held.append(self.random.uniform(20, 400))
        self.jobs[cluster] = len(held)

    def _move(self, pod):
        """Take a pod through its life."""
        name = pod["metadata"]["name"]
        fault = self.specs[name.partition("-")[0]].fault
        if name in self.deleted:
            is_quick = self.deleted[name].grace_seconds == "1" or "podIP" not in pod["status"]
            if is_quick or self._is_due(name, "ended", 5, 120):
                del self.objects[f"{PODS}/{name}"]
        elif "nodeName" not in pod["spec"]:
            self._schedule(pod)
        elif "podIP" not in pod["status"]:
            if fault != "its pods never start" and self._is_due(name, "started", 5, 90):
                start_pod(pod, node=pod["spec"]["nodeName"])
                self.loading.add(name)
        elif fault is None and self._is_loaded(pod):
            self.loading.discard(name)

    def _schedule(self, pod):
        if pod["spec"].get("schedulingGates"):
            message = "Scheduling is blocked due to non-empty scheduling gates"
        else:
            lacks = {node: self._lacks(pod, node) for node in self.nodes}
            if free := [node for node, lacking in lacks.items() if not lacking]:
                pod["spec"]["nodeName"] = self.random.choice(free)
                pod["status"]["conditions"] = []
                return
            message = ", ".join(f"1 Insufficient {name}" for name in sorted(set().union(*lacks.values())))
        pod["status"]["conditions"] = [{"type": "PodScheduled", "status": "False", "message": message}]

    def _lacks(self, pod, node):
        pods = [pod, *(each for each in self.items(PODS) if each["spec"].get("nodeName") == node)]
        asked = [each["spec"]["containers"][0]["resources"] for each in pods]
        taken = {GPU: sum(each["limits"][GPU] for each in asked), "memory": sum(each["requests"]["memory"] for each in asked) / MEMORY}
        return {name for name, amount in taken.items() if amount > self.nodes[node]}
