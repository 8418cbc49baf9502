"""A stand-in for the kubelet and its container runtime, which runs pods in the image of tests/image/build.

A pod is a host of the network. Its container has the manifest's command, user, variables and
mounts, and no capabilities. Seccomp, limits and NetworkPolicies do not apply. Every volume gets the
pod's fsGroup; tests/kuberay has one that stays root's.
"""

import json
import os
import shlex
import subprocess
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import httpx2

from tests.support.aiprod.kubernetes.manifests import Document, of_kind
from tests.support.cluster.network import ROOT, TIMEOUT, Host, Network, until
from tests.support.cluster.nodes import NO_CLOUD

IMAGE = "localhost/aiprod"
# Run in the host's new namespaces, in the image's root.
BOOT = """
hostname "$HOST"
mount -t proc proc proc
mount -t sysfs -o ro sys sys
mount -t tmpfs -o mode=755 dev dev
for each in null zero random urandom; do touch dev/$each; mount --bind /dev/$each dev/$each; done
ln -s /proc/self/fd dev/fd
mkdir dev/shm
mount -t tmpfs -o mode=1777 shm dev/shm
touch etc/hosts etc/resolv.conf
mount --bind "$NAMES" etc/hosts
mount --bind /dev/null etc/resolv.conf
"""


@dataclass(frozen=True)
class Image:
    root: Path
    variables: dict[str, str]
    folder: str


@contextmanager
def mounted_image():
    def buildah(*words):
        storage = {"CONTAINERS_STORAGE_CONF": str(ROOT / "build/image/storage.conf")}
        return subprocess.check_output(
            ["buildah", *words],
            env=os.environ | storage,
            text=True,
            timeout=TIMEOUT,
        ).strip()

    config = json.loads(buildah("inspect", "--type=image", IMAGE))["Docker"]["config"]
    variables = dict(each.split("=", 1) for each in config["Env"])
    container = buildah("from", "--pull-never", IMAGE)
    try:
        yield Image(Path(buildah("mount", container)), variables, config["WorkingDir"])
    finally:
        buildah("rm", container)


@dataclass(frozen=True)
class RunningPod:
    """`enter` are the words before a command that is to run in the container."""

    host: Host
    container: Document
    enter: list[str]

    def execute(self, *command, check=True):
        """Do what `kubectl exec` does."""
        return self.host.run(*self.enter, *command, check=check)

    def log(self):
        return (self.host.disk / "console.log").read_text(errors="replace")[-6000:]

    def await_probe(self, probe):
        self.await_answer(**self.container[probe]["httpGet"])

    def await_answer(self, port, path):
        def answers():
            assert self.host.process.poll() is None, self.log()
            with suppress(httpx2.TransportError):
                return httpx2.get(
                    f"http://{self.host.address}:{port}{path}",
                    trust_env=False,
                ).is_success

        until(answers, f"{self.host.name} answers {path}", pause=1)

    def await_success(self):
        assert self.host.process.wait(TIMEOUT) == 0, self.log()


class StandInRuntime:
    """Runs the pods of these manifests. `secret` is the content of the Secret; all get the variables in `more`."""

    def __init__(self, image: Image, network: Network, documents, *, secret, more):
        self._image = image
        self._network = network
        self._secret = secret
        self._more = more
        self._maps = {each["metadata"]["name"]: each["data"] for each in of_kind(documents, "ConfigMap")}
        claims = [each["metadata"]["name"] for each in of_kind(documents, "PersistentVolumeClaim")]
        self.claims = {claim: network.folder / claim for claim in claims}
        self._pods = []

    def start(self, name, spec, *, host_mounts=()):
        """Start the first container of a pod. `host_mounts` are folders with their places, as a device plugin adds them."""
        container = spec["containers"][0]
        user = spec["securityContext"]
        root = shlex.quote(str(self._image.root))
        lines = [f"mount --bind {root} {root}", f"cd {root}", BOOT]
        mounts = [
            *self._mounts(name, spec),
            *((folder, place, "ro") for folder, place in host_mounts),
        ]
        for folder, place, mode in mounts:
            lines.append(
                f"mkdir -p .{place}; mount --bind -o {mode} {shlex.quote(str(folder))} .{place}",
            )
        if container["securityContext"]["readOnlyRootFilesystem"]:
            lines.append(f"mount -o remount,bind,ro {root}")
        enter = [
            *("chroot", str(self._image.root), "setpriv", "--no-new-privs", "--bounding-set=-all"),
            *(
                f"--reuid={user['runAsUser']}",
                f"--regid={user['runAsGroup']}",
                f"--groups={user['fsGroup']}",
            ),
            *("env", "-i", "-C", self._image.folder),
            *(f"{key}={value}" for key, value in self._variables(container).items()),
        ]
        lines.append(shlex.join([*enter, "sh", "-c", NO_CLOUD]))
        # The shell stays as process 1: one that changes its user would not end with the host.
        script = f"\n{shlex.join([*enter, *container['command']])}; exit"
        pod = RunningPod(
            self._network.start(name, script, {}, boot="\n".join(lines)),
            container,
            enter,
        )
        self._pods.append(pod)
        return pod

    def close(self):
        for pod in self._pods:
            pod.host.process.kill()
            pod.host.process.wait()

    def _mounts(self, name, spec):
        volumes = {volume["name"]: volume for volume in spec["volumes"]}
        for mount in spec["containers"][0]["volumeMounts"]:
            claim = volumes[mount["name"]].get("persistentVolumeClaim")
            folder = self.claims[claim["claimName"]] if claim else self._network.folder / f"{name}-{mount['name']}"
            folder.mkdir(exist_ok=True)
            os.chown(folder, 0, spec["securityContext"]["fsGroup"])
            folder.chmod(0o2775)
            yield folder, mount["mountPath"], "ro" if mount.get("readOnly") else "rw"

    def _variables(self, container):
        variables = self._image.variables | {"KUBERNETES_SERVICE_HOST": "127.0.0.1"}
        for source in container.get("envFrom", ()):
            variables |= self._maps[source["configMapRef"]["name"]]
        for variable in container.get("env", ()):
            reference = variable.get("valueFrom", {}).get("secretKeyRef")
            if reference is None:
                variables[variable["name"]] = variable["value"]
            elif reference["key"] in self._secret or not reference.get("optional"):
                variables[variable["name"]] = self._secret[reference["key"]]
        return variables | self._more
