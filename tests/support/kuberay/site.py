"""An overlay on the node, and what its operator does with it by `aiprod k8s` and kubectl."""

import json
import os
import subprocess
import sys
import time
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

import yaml

from deployments.version import RELEASE
from tests.support.kuberay.clients import SMALL
from tests.support.kuberay.images import ENVIRONMENT
from tests.support.kuberay.node import ADDRESS, GPU, TIMEOUT, kubectl, state, until

MODEL = "wan2.2-5b"
IMAGE = "registry.example.com/aiprod"
TAG = f"{RELEASE}-gpu"
HUB_PORT = 8430
HUB = f"http://{ADDRESS}:{HUB_PORT}"
SMALL_PODS = {
    "HF_ENDPOINT": HUB,
    "AIPROD_DEVICE": "cpu",
    "OMP_NUM_THREADS": "1",
    "AWS_EC2_METADATA_DISABLED": "true",
    "RAY_enable_worker_prestart": "0",
    "RAY_prestart_worker_first_driver": "0",
    "RAY_worker_niceness": "0",
    "RAY_DEFAULT_OBJECT_STORE_MAX_MEMORY_BYTES": "200000000",
}


@dataclass
class Site:
    """The namespace `aiprod`. `environment` has the commands that are run."""

    overlay: Path
    environment: Path = ENVIRONMENT

    def run(self, *words):
        """Run `aiprod k8s`, and print what it says, for the report of a test."""
        variables = {"HF_ENDPOINT": HUB, "HF_HOME": str(state() / "hub"), "HF_HUB_OFFLINE": "0"}
        command = [self.environment / "bin/aiprod", "k8s", *map(str, words)]
        began = time.monotonic()
        done = subprocess.run(command, env=os.environ | variables, capture_output=True, text=True, check=False, timeout=2 * TIMEOUT)
        said = "".join(line for line in (done.stderr + done.stdout).splitlines(keepends=True) if "serverside-applied" not in line)
        if words[0] == "status":
            said = "" if "--json" in words else said.partition("\n\n")[0] + "\n"
        sys.stdout.write(
            f"{time.strftime('%X')} $ aiprod k8s {words[0]}: exit code {done.returncode} after {time.monotonic() - began:.0f} s\n{said}"
        )
        return done

    def succeed(self, *words):
        done = self.run(*words)
        assert done.returncode == 0, done.stderr
        return done

    def init(self, *options):
        variables = [f"--env={name}={value}" for name, value in SMALL_PODS.items()]
        request = [f"--request={name}={value}" for name, value in SMALL.items()]
        self.succeed("init", MODEL, "--image", IMAGE, "--trial-stores", *request, *variables, *options, "--force", "-o", self.overlay)
        self.succeed("secret", self.overlay)

    def init_for_backlog(self, *options):
        """The autoscaler's horizon is as much shorter as the tiny model's long videos are."""
        self.init("--gpus", "H100:3", "--storage-class", "standard-rwx", *options)
        self.keep_one_api_pod()
        with self.editing("serve_config.yaml") as config:
            config["applications"][0]["autoscaling_policy"]["policy_kwargs"]["horizon_seconds"] = 5
            for stage in config["applications"][0]["deployments"]:
                if stage["name"] in ("text_encoder", "vae_decoder"):  # each further replica takes a start on two cores
                    stage["autoscaling_config"]["max_replicas"] = 1
                stage.get("user_config", {}).update(threads=1)

    def build_on(self, folder, patch):
        """Write an overlay that is a folder of the repository with one patch."""
        self.overlay.mkdir(exist_ok=True)
        kustomization = {"resources": [os.path.relpath(folder, self.overlay)], "patches": [{"patch": json.dumps(patch)}]}
        kustomization["patches"][0]["target"] = {"kind": patch["kind"]}
        (self.overlay / "kustomization.yaml").write_text(yaml.safe_dump(kustomization))

    def apply(self):
        """Render the overlay, apply it, and wait. Return the ended command."""
        self.succeed("render", self.overlay)
        return self.run("apply", self.overlay, "--wait", "--timeout", TIMEOUT)

    def serve(self):
        done = self.apply()
        assert done.returncode == 0, done.stderr
        return done

    @contextmanager
    def editing(self, name):
        """Yield the content of one of the overlay's files, and write it back."""
        content = yaml.safe_load((self.overlay / name).read_text())
        yield content
        (self.overlay / name).write_text(yaml.safe_dump(content, sort_keys=False))

    def set_tag(self, tag):
        with self.editing("kustomization.yaml") as kustomization:
            kustomization["images"][0]["newTag"] = tag

    def set_denoisers(self, minimum):
        """Set the fewest replicas of the denoiser; None: as many as it may have."""
        with self.editing("serve_config.yaml") as config:
            scaling = deployment(config, "denoiser")["autoscaling_config"]
            scaling["min_replicas"] = minimum or scaling["max_replicas"]

    def keep_one_api_pod(self):
        """Two clusters with two each are more than two cores bear."""
        with self.editing("pools.yaml") as pools:
            next(pool for pool in pools["pools"] if pool.get("api")).update(min=1, max=1)
        with self.editing("serve_config.yaml") as config:
            for name in ("ingress", "dispatcher"):
                deployment(config, name)["num_replicas"] = 1

    def set_variable(self, name, value):
        documents = list(yaml.safe_load_all((self.overlay / "environment.yaml").read_text()))
        documents[0]["data"][name] = value
        (self.overlay / "environment.yaml").write_text(yaml.safe_dump_all(documents))

    def await_health(self):
        until(lambda: self.run("status", "--check").returncode == 0, "a healthy service", pause=10)

    def fill_gpus(self):
        """Let one cluster use all three cards, and return its name."""
        self.set_denoisers(None)
        self.serve()
        return self.await_one_cluster(holding=3)

    def await_one_cluster(self, holding=None):
        """Wait until only one cluster has pods, and return its name."""
        began = time.monotonic()

        def clusters_with_pods():
            return {pod["metadata"]["labels"]["ray.io/cluster"] for pod in self.pods("ray.io/node-type in (head,worker)")}

        (cluster,) = until(lambda: len(found := clusters_with_pods()) == 1 and found, "the end of the other clusters")
        sys.stdout.write(f"one cluster is left after {time.monotonic() - began:.0f} s\n")
        if holding:
            until(lambda: self.cards(cluster) == holding, f"{holding} cards")
        return cluster

    def uninstall(self):
        """Follow the manual."""
        began = time.monotonic()
        self.kubectl("delete", "rayservices,rayjobs", "--all")
        until(lambda: not self.pods(), "the end of Ray's pods")
        kubectl("delete", "namespace", "aiprod")
        sys.stdout.write(f"uninstalled after {time.monotonic() - began:.0f} s\n")

    def kubectl(self, *words):
        return kubectl("--namespace", "aiprod", *words)

    def items(self, kind, *options):
        return json.loads(self.kubectl("get", kind, *options, "-o", "json"))["items"]

    def pods(self, selector="ray.io/is-ray-node=yes"):
        return self.items("pods", "--selector", selector)

    def names(self, selector="ray.io/is-ray-node=yes"):
        return {pod["metadata"]["name"] for pod in self.pods(selector)}

    def ready(self, selector):
        """Return the names of the pods that are ready, and not ending."""
        return {pod["metadata"]["name"] for pod in self.pods(selector) if _is_ready(pod)}

    def clusters(self):
        return {cluster["metadata"]["name"] for cluster in self.items("rayclusters")}

    def behind_the_service(self):
        """Return the name of the cluster that gets the calls."""
        return self.kubectl("get", "service", "aiprod", "-o", r"jsonpath={.spec.selector.ray\.io/cluster}")

    def cards(self, cluster):
        """Count the cards that a cluster's pods hold."""
        held = [pod["spec"]["containers"][0] for pod in self.pods(f"ray.io/cluster={cluster}") if pod["spec"].get("nodeName")]
        return sum(int(container["resources"]["limits"].get(GPU, 0)) for container in held)

    def in_pod(self, selector, *command):
        pod = min(until(lambda: self.ready(selector), f"a pod with {selector}"))
        return self.kubectl("exec", pod, "--", *command).strip()

    @cached_property
    def key(self):
        return self.in_pod("aiprod-api=yes", "aiprod", "keys", "create", "me")

    @property
    def address(self):
        return self.kubectl("get", "service", "aiprod", "-o", "jsonpath={.spec.clusterIP}")


def deployment(config, name):
    return next(each for application in config["applications"] for each in application["deployments"] if each["name"] == name)


def _is_ready(pod):
    conditions = {each["type"]: each["status"] for each in pod["status"].get("conditions", ())}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]
