"""A real Kubernetes control plane on loopback: etcd, kube-apiserver, and the controller of disruption budgets."""

import json
import os
import secrets
import shutil
import socket
import ssl
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx2
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from tests.support.aiprod.kubernetes.manifests import Document, read
from tests.support.aiprod.kubernetes.strict import CRDS

PROGRAMS = ("etcd", "kube-apiserver", "kube-controller-manager", "kubectl")
TIMEOUT = 240  # seconds for anything to happen, on the slowest machine
USERS = {"admin": "system:masters", "limited": "nobody"}  # and their groups; each has a context of the same name
DEFINITIONS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
API_SERVER = {
    "bind_address": "127.0.0.1",
    "advertise_address": "127.0.0.1",
    "endpoint_reconciler_type": "none",  # it would refuse an address on loopback
    "cert_dir": ".",
    "service_cluster_ip_range": "10.96.0.0/24",
    "token_auth_file": "tokens.csv",
    "authorization_mode": "RBAC",
    "service_account_issuer": "https://localhost",
    "service_account_key_file": "accounts.key",
    "service_account_signing_key_file": "accounts.key",
    "disable_admission_plugins": "ServiceAccount",  # no controller makes the accounts
    "kubelet_preferred_address_types": "InternalIP",
    # Passes the WebSocket of an exec on as it is. Else the stand-in for the kubelet would have to speak SPDY.
    "feature_gates": "TranslateStreamCloseWebsocketRequests=false",
}


def until[Found](happened: Callable[[], Found | None], what: str) -> Found:
    """Return the first true answer."""
    deadline = time.monotonic() + TIMEOUT
    while not (found := happened()):
        assert time.monotonic() < deadline, f"waited {TIMEOUT} s in vain for {what}"
        time.sleep(0.05)
    return found


@dataclass(frozen=True)
class ControlPlane:
    """The administrator's way to the API server, which shares no code with `aiprod k8s`."""

    http: httpx2.Client
    folder: Path
    api_server: subprocess.Popen[bytes]

    @property
    def kubeconfig(self) -> Path:
        return self.folder / "kubeconfig"

    def get(self, path: str, **query: str) -> Document:
        return _accepted(self.http.get(path, params=query))

    def create(self, path: str, body: Document, **query: str) -> Document:
        return _accepted(self.http.post(path, json=body, params={"fieldValidation": "Strict", **query}))

    def patch(self, path: str, body: Document | list[Document]) -> Document:
        """Change an object by a merge patch, or by a JSON patch if that is a list."""
        headers = {"Content-Type": f"application/{'json' if isinstance(body, list) else 'merge'}-patch+json"}
        return _accepted(self.http.patch(path, content=json.dumps(body), headers=headers, params={"fieldValidation": "Strict"}))

    def delete(self, path: str, **query: str) -> None:
        _accepted(self.http.delete(path, params=query))

    def install(self, group: str, *kinds: str) -> None:
        """Define kinds by their operator's own files in `CRDS`, and by stand-ins where these are missing."""
        for kind in kinds:
            path = CRDS / f"{group}_{kind.lower()}s.yaml"
            self.create(DEFINITIONS, read(path)[0] if path.is_file() else stand_in_definition(group, kind))
        until(lambda: self._kinds(group) >= set(kinds), f"the kinds of {group}")

    def uninstall(self, group: str, *kinds: str) -> None:
        paths = [f"{DEFINITIONS}/{kind.lower()}s.{group}" for kind in kinds]
        for path in paths:
            self.delete(path)
        until(lambda: not self._kinds(group) and all(self.http.get(path).status_code == 404 for path in paths), f"the end of {group}")

    def _kinds(self, group: str) -> set[str]:
        answer = self.http.get(f"/apis/{group}/v1")
        return {each["kind"] for each in answer.json()["resources"]} if answer.is_success else set()


def stand_in_definition(group: str, kind: str) -> Document:
    """Define a kind that takes any field."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    version = {"name": "v1", "served": True, "storage": True, "schema": schema, "subresources": {"status": {}}}
    names = {"kind": kind, "plural": f"{kind.lower()}s"}
    spec = {"group": group, "scope": "Namespaced", "names": names, "versions": [version]}
    return {"metadata": {"name": f"{names['plural']}.{group}"}, "spec": spec}


@contextmanager
def control_plane(folder: Path) -> Iterator[ControlPlane]:
    """Start the programs with their state and logs in a folder, and end them whatever happens."""
    missing = [name for name in PROGRAMS if shutil.which(name) is None]
    assert not missing, f"{', '.join(missing)} not on the PATH; `make test-cluster` installs them"
    url, etcd, peer = (f"{scheme}://127.0.0.1:{port}" for scheme, port in zip(("https", "http", "http"), _free_ports(3), strict=True))
    tokens = _write_credentials(folder, url)
    environment = os.environ | {"GOGC": "300"}  # KubeRay's schemas are large: collect less often
    with ExitStack() as stack:
        running: dict[str, subprocess.Popen[bytes]] = {}

        def start(name: str, **options: str) -> None:
            command = [name, *(f"--{option.replace('_', '-')}={value}" for option, value in options.items())]
            with (folder / f"{name}.log").open("wb") as log:
                running[name] = subprocess.Popen(command, cwd=folder, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
            stack.callback(running[name].wait, TIMEOUT)
            stack.callback(running[name].kill)

        def connected() -> httpx2.Client | None:
            for name, process in running.items():
                assert process.poll() is None, f"{name} has ended: {(folder / f'{name}.log').read_text()[-2000:]}"
            return _ready_client(folder, url, tokens["admin"])

        peers = {"listen_peer_urls": peer, "initial_advertise_peer_urls": peer, "initial_cluster": f"default={peer}"}
        start("etcd", data_dir="etcd", unsafe_no_fsync="true", listen_client_urls=etcd, advertise_client_urls=etcd, **peers)
        start("kube-apiserver", etcd_servers=etcd, secure_port=url.rpartition(":")[2], **API_SERVER)
        http = until(connected, "the API server")
        stack.callback(http.close)
        start("kube-controller-manager", kubeconfig="kubeconfig", controllers="disruption", leader_elect="false", secure_port="0")
        yield ControlPlane(http, folder, running["kube-apiserver"])


def _free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1] for _ in range(count)]


def _write_credentials(folder: Path, url: str) -> dict[str, str]:
    key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
    form = serialization.Encoding.PEM, serialization.PrivateFormat.TraditionalOpenSSL, serialization.NoEncryption()
    (folder / "accounts.key").write_bytes(key.private_bytes(*form))
    tokens = {user: secrets.token_hex() for user in USERS}
    (folder / "tokens.csv").write_text("".join(f"{tokens[user]},{user},{user},{group}\n" for user, group in USERS.items()))
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "admin",
        "clusters": [{"name": "here", "cluster": {"server": url, "certificate-authority": str(folder / "apiserver.crt")}}],
        "users": [{"name": user, "user": {"token": token}} for user, token in tokens.items()],
        "contexts": [{"name": user, "context": {"cluster": "here", "user": user}} for user in USERS],
    }
    (folder / "kubeconfig").write_text(json.dumps(config))
    return tokens


def _ready_client(folder: Path, url: str, token: str) -> httpx2.Client | None:
    try:
        trusted = ssl.create_default_context(cafile=folder / "apiserver.crt")  # which the API server writes when it starts
    except OSError:
        return None
    http = httpx2.Client(base_url=url, verify=trusted, headers={"Authorization": f"Bearer {token}"}, timeout=TIMEOUT)
    try:
        if http.get("/readyz").is_success:
            return http
    except httpx2.TransportError:
        pass
    http.close()
    return None


def _accepted(answer: httpx2.Response) -> Any:
    assert answer.is_success, answer.text
    return answer.json()
