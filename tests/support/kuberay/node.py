"""The administrator's view of the node that tests/kuberay/run has started. It shares no code with `aiprod k8s`."""

import json
import os
import subprocess
import time
from pathlib import Path
from tempfile import mkdtemp

ADDRESS = "10.87.0.1"
TIMEOUT = 1200  # seconds for anything to happen, on two busy cores
GPU = "nvidia.com/gpu"


def until(happened, what, *, pause=2):
    """Return the first true answer."""
    deadline = time.monotonic() + TIMEOUT
    while not (found := happened()):
        assert time.monotonic() < deadline, f"waited {TIMEOUT} s in vain for {what}"
        time.sleep(pause)
    return found


def state():
    assert "NODE_STATE" in os.environ, "these tests change a cluster, and need their own: run `make test-kuberay`"
    return Path(os.environ["NODE_STATE"])


def kubectl(*words, text=None):
    command = ["kubectl", "--kubeconfig", state() / "kubeconfig", *words]
    done = subprocess.run(command, input=text, capture_output=True, text=True, check=False, timeout=TIMEOUT)
    assert done.returncode == 0, done.stderr
    return done.stdout


def create(version, kind, name, **content):
    """Create an object of the cluster, or update it."""
    document = {"apiVersion": version, "kind": kind, "metadata": {"name": name, **content.pop("metadata", {})}, **content}
    kubectl("apply", "-f", "-", text=json.dumps(document))


def set_gpus(count):
    """Let the node offer so many GPUs. They are only a number, and the CPU computes."""
    kubectl("patch", "node", "node", "--subresource", "status", "-p", json.dumps({"status": {"capacity": {GPU: str(count)}}}))
    until(lambda: json.loads(kubectl("get", "node", "node", "-o", "json"))["status"]["allocatable"].get(GPU) == str(count), "the cards")


def add_storage_class(name, *, volumes, mode="ReadWriteOnce", is_default=False, driver=None):
    """Add a class with empty volumes that belong to root.

    Kubernetes hands them to a pod's fsGroup, unless the class has a `driver`. That stands in for one which does not ask for it.
    """
    if driver:
        create("storage.k8s.io/v1", "CSIDriver", driver, spec={"fsGroupPolicy": "ReadWriteOnceWithFSType"})
    default = {"annotations": {"storageclass.kubernetes.io/is-default-class": str(is_default).lower()}}
    create("storage.k8s.io/v1", "StorageClass", name, metadata=default, provisioner=driver or "kubernetes.io/no-provisioner")
    anywhere = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}]}
    for _ in range(volumes):
        folder = Path(mkdtemp(prefix="volume-", dir=state()))
        folder.chmod(0o755)
        spec = {"storageClassName": name, "accessModes": [mode], "capacity": {"storage": "1Ti"}, "nodeAffinity": {"required": anywhere}}
        source = {"hostPath" if driver else "local": {"path": str(folder)}}
        create("v1", "PersistentVolume", f"{folder.name.replace('_', '-')}-0", spec=spec | source)


def kill(pod, *containers):
    """Kill the first process of these running containers of a pod, or of all of them."""
    for status in pod["status"].get("containerStatuses", ()):
        if "running" in status["state"] and status["name"] in (containers or [status["name"]]):
            task = status["containerID"].removeprefix("containerd://")
            subprocess.run(["ctr", "-n", "k8s.io", "tasks", "kill", "-s", "KILL", task], check=True)
