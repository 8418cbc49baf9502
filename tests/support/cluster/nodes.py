"""Start a Ray cluster on the network's hosts from examples/hosts, as docs/clusters/hosts.md says, with the variables that KubeRay adds."""

import re
from collections import defaultdict
from contextlib import suppress
from datetime import datetime

import httpx2

from tests.support.cluster.network import ROOT, TIMEOUT, Host, Network, until
from tests.support.cluster.stores import SECRET

EXAMPLE = ROOT / "examples/hosts"
CONFIG = EXAMPLE / "serve_config.yaml"
# What KubeRay 1.7 sets in every pod of a RayService. With the first, no caller waits to learn whether a silent replica has died.
KUBERAY = {"RAY_timeout_ms_task_wait_for_death_info": "0", "RAY_gcs_server_request_timeout_seconds": "5", "RAY_SERVE_KV_TIMEOUT_S": "5"}
# All hosts share a few cores, and no instance profile is to be asked for.
ONE_MACHINE = {"OMP_NUM_THREADS": "1", "AWS_EC2_METADATA_DISABLED": "true", "REPORTER_UPDATE_INTERVAL_MS": "15000"}
NO_CLOUD = "echo {} > ~/ray_bootstrap_config.yaml"  # without this file, Ray's dashboard asks the clouds' metadata addresses
SMALL = "--object-store-memory=200000000"
POOLS = {"api1": "api", "api2": "api", "cpu": "cpu", "denoise1": "denoise", "denoise2": "denoise"}


def example_environment():
    lines = (EXAMPLE / "aiprod.env").read_text().splitlines()
    return dict(line.split("=", 1) for line in lines if line and not line.startswith("#"))


def documented(host):
    """Return the lines and commands that the tables of docs/clusters/hosts.md give for a host."""
    return re.findall(rf"^\| {host} \| `([^`]* [^`]*)`", (ROOT / "docs/clusters/hosts.md").read_text(), re.MULTILINE)


def unit_script():
    """A stand-in for systemd, which does not run in these namespaces: the unit's command again and again, each time after a clean-up."""
    unit = (EXAMPLE / "aiprod-node.service").read_text()
    command, pause = (re.search(rf"^{key}=(.*)$", unit, re.MULTILINE)[1] for key in ("ExecStart", "RestartSec"))
    return f"for _ in $(seq 100); do {command.replace('/opt/aiprod', str(ROOT))} || true; kill -9 -1 || true; sleep {pause}; done"


class Cluster:
    """A head and its workers. The names of its hosts begin with `prefix`."""

    def __init__(self, network: Network, prefix="", **environment):
        self.network, self.prefix = network, prefix
        self.killed = defaultdict(list)  # stage -> when its replicas were killed
        shipped = {name: value.replace("CHANGE_ME", SECRET) for name, value in example_environment().items()}
        own = {"RAY_ADDRESS": f"{prefix}head:6379", "RAY_external_storage_namespace": f"{prefix}aiprod"}
        self._environment = shipped | KUBERAY | ONE_MACHINE | own | environment
        self._dashboard = httpx2.Client(headers={"authorization": f"Bearer {SECRET}"}, timeout=10, trust_env=False)

    def __getitem__(self, name) -> Host:
        return self.network.hosts[self.prefix + name]

    def start(self, workers):
        """Start the head and these workers one after the other, since Ray gives its agents only 15 s; then deploy the config."""
        self.start_head()
        for name in workers:
            self.start_worker(name)
        until(lambda: self["head"].run(*documented("`head`")[1].split(), check=False).returncode == 0, "the config is deployed")

    def start_head(self):
        head = self._start_node("head", documented("`head`")[0].replace("PASSWORD", SECRET))
        until(lambda: head.listens(8265) and self._has_joined(head), "the head is up")

    def start_worker(self, name):
        host = self._start_node(name, documented("a worker")[0].replace("head:", f"{self.prefix}head:").replace("POOL", POOLS[name]))
        self.await_node(host)

    def await_node(self, host):
        until(lambda: self._has_joined(host), f"{host.name} has joined", pause=1)

    def _start_node(self, name, line):
        variable, options = line.split("=", 1)
        return self.network.start(self.prefix + name, f"{NO_CLOUD}; {unit_script()}", self._environment | {variable: f"{options} {SMALL}"})

    def _ask(self, path):
        with suppress(httpx2.HTTPError):
            return self._dashboard.get(f"http://{self['head'].address}:8265{path}").raise_for_status().json()
        return {}

    def nodes(self):
        """Return the addresses of the nodes that the head takes for alive."""
        found = self._ask("/api/v0/nodes?limit=1000").get("data", {}).get("result", {}).get("result", [])
        return {node["node_ip"] for node in found if node["state"] == "ALIVE"}

    def _has_joined(self, host):
        return host.address in self.nodes() and host.listens(52365)

    def applications(self):
        return self._ask("/api/serve/applications/").get("applications", {})

    def replicas(self, deployment):
        """Return the running replicas of a deployment, each id with its host."""
        hosts = {host.address: host for host in self.network.hosts.values()}
        found = [each for app in self.applications().values() for each in app["deployments"].get(deployment, {}).get("replicas", [])]
        return {each["replica_id"]: hosts[each["node_ip"]] for each in found if each["state"] == "RUNNING" and each["node_ip"] in hosts}

    def ready_times(self):
        """Return by stage when each of its replicas has said that it is ready, from the logs on the hosts' disks."""
        found = defaultdict(list)
        for log in self.network.folder.glob("*/ray/session_2*/logs/serve/replica_miniature_*.log"):
            for at, stage in re.findall(r"^INFO (\S+ \S+) .* stage miniature/(\w+) is ready", log.read_text(), re.MULTILINE):
                found[stage].append(datetime.fromisoformat(at).timestamp())
        return found

    def await_running(self):
        """Wait until every deployment has all of its replicas, on hosts that are there."""

        def is_running():
            applications, there = self.applications(), {host.address for host in self.network.hosts.values() if host.process.poll() is None}
            deployments = [each for app in applications.values() for each in app["deployments"].values()]
            running = [sum(each["state"] == "RUNNING" and each["node_ip"] in there for each in d["replicas"]) for d in deployments]
            wanted = [each["target_num_replicas"] for each in deployments]
            return [app["status"] for app in applications.values()] == ["RUNNING"] * 2 and running == wanted

        until(is_running, "all deployments run", pause=1)

    def create_key(self):
        scopes = [word for scope in ("read", "write", "metrics") for word in ("--scope", scope)]
        return re.search(r"ap_[\w-]{43}", self["api1"].run("aiprod", "keys", "create", "test", *scopes, "--config", CONFIG).stdout)[0]

    def client(self, key, host="api1", timeout=TIMEOUT):
        headers = {"authorization": f"Bearer {key}"}
        return httpx2.Client(base_url=f"http://{self[host].address}:8000", headers=headers, timeout=timeout, trust_env=False)
