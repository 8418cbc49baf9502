"""What `aiprod k8s …` does before an API server answers. tests/cluster/test_kubernetes.py has the rest."""

import json
import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from typer.testing import CliRunner, Result

from aiprod.cli.main import app
from aiprod.kubernetes.cluster import api_server
from aiprod.kubernetes.cluster.api_server import ApiServer, UnavailableError
from aiprod.kubernetes.cluster.manifests import read_manifests
from aiprod.kubernetes.cluster.service import Cluster, Condition, Event, Pool, Service
from aiprod.kubernetes.cluster.verdict import judge

RUNNING = {"api": {"status": "RUNNING", "serveDeploymentStatuses": {"ingress": {"status": "UPSCALING"}}}}
SERVING = Service(
    name="aiprod",
    namespace="aiprod",
    generation=2,
    observed_generation=2,
    updated_at=None,
    is_suspended=False,
    conditions={"Ready": Condition("True", "NonZeroServeEndpoints", "")},
    serve_config="",
    pools=[],
    active=Cluster("aiprod-a", RUNNING, []),
    pending=None,
    retiring=[],
    pods=[],
)


@pytest.fixture(autouse=True)
def _no_cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep the developer's own cluster out of reach."""
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)


@pytest.fixture
def port(tmp_path: Path) -> Iterator[socket.socket]:
    """The port that the kubeconfig names. It refuses connections, or after `listen` never answers."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        write_kubeconfig(tmp_path / "kubeconfig", f"http://127.0.0.1:{bound.getsockname()[1]}")
        yield bound


def write_kubeconfig(path: Path, url: str) -> None:
    name = path.name
    contexts = [{"name": name, "context": {"cluster": name}}]
    path.write_text(json.dumps({"current-context": name, "contexts": contexts, "clusters": [{"name": name, "cluster": {"server": url}}]}))


def run(*arguments: str, text: str | None = None) -> Result:
    return CliRunner().invoke(app, ["k8s", *arguments], input=text, catch_exceptions=False)


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("kind: Namespace", "not a Kubernetes object"),
        ("{apiVersion: v1, kind: Namespace, metadata: {}}", "metadata.name"),
        ("{", "not YAML"),
        ("", "has no Kubernetes object"),
        ("{apiVersion: v1, kind: Namespace, metadata: {name: a}}", "has no RayService to wait for"),
    ],
)
def test_what_cannot_be_applied_and_waited_for_is_bad_input(text: str, said: str) -> None:
    result = run("apply", "-", "--wait", text=text)
    assert result.exit_code == 2 and said in result.stderr


def test_a_source_that_is_not_there_is_bad_input(tmp_path: Path) -> None:
    result = run("apply", str(tmp_path / "nowhere"))
    assert result.exit_code == 2 and "neither a folder nor a file" in result.stderr


def test_a_folder_needs_kubectl(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    result = run("apply", str(tmp_path))
    assert result.exit_code == 1 and f"kubectl, which builds {tmp_path}, is not installed" in result.stderr


def test_lists_are_unpacked_with_namespaces_first_and_rayservices_last(tmp_path: Path) -> None:
    kinds = [("ray.io/v1", "RayService"), ("v1", "ConfigMap"), ("v1", "Namespace")]
    items = [{"apiVersion": version, "kind": kind, "metadata": {"name": "a"}} for version, kind in kinds]
    (tmp_path / "list").write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
    assert list(map(str, read_manifests(str(tmp_path / "list"), namespace="b"))) == ["namespace/a", "configmap/a", "rayservice.ray.io/a"]


def test_a_pod_needs_the_secrets_of_its_variables_and_volumes_unless_they_are_optional(tmp_path: Path) -> None:
    (tmp_path / "pod").write_text("""
        apiVersion: v1
        kind: Pod
        metadata: {name: a}
        spec:
          containers:
            - env: [{valueFrom: {secretKeyRef: {name: one, key: k}}}, {valueFrom: {secretKeyRef: {name: x, key: k, optional: true}}}]
              envFrom: [{secretRef: {name: two}}, {secretRef: {name: x, optional: true}}, {configMapRef: {name: x}}]
          volumes: [{secret: {secretName: three}}, {secret: {secretName: x, optional: true}}]
    """)
    (pod,) = read_manifests(str(tmp_path / "pod"), namespace="a")
    assert list(pod.needed_secrets()) == [("one", "k"), ("two", None), ("three", None)]


def test_without_the_package_the_extra_is_named() -> None:
    program = "import sys; sys.modules['kubernetes'] = None; from aiprod.cli.main import app; app(['k8s', 'status'])"
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=False, timeout=300)
    assert done.returncode == 1 and done.stderr.endswith(" -m pip install 'aiprod[k8s]'\n")


@pytest.mark.parametrize("text", [None, "", "{", "words"])
def test_a_kubeconfig_that_names_no_cluster_is_said_in_one_line(tmp_path: Path, text: str | None) -> None:
    if text is not None:
        (tmp_path / "kubeconfig").write_text(text)
    result = run("status")
    assert result.exit_code == 1 and len(result.stderr.splitlines()) == 1 and "names no cluster to use" in result.stderr


@pytest.mark.usefixtures("port")
def test_a_context_that_is_not_there_is_named() -> None:
    result = run("status", "--context", "elsewhere")
    assert result.exit_code == 1 and "elsewhere" in result.stderr and "kubectl config get-contexts" in result.stderr


def test_of_several_kubeconfigs_the_first_names_the_cluster(port: socket.socket, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As for kubectl."""
    url = f"http://127.0.0.1:{port.getsockname()[1]}"
    write_kubeconfig(tmp_path / "second", f"{url}/second")
    monkeypatch.setenv("KUBECONFIG", f"{tmp_path / 'kubeconfig'}{os.pathsep}{tmp_path / 'second'}")
    result = run("status")
    assert result.exit_code == 1 and len(result.stderr.splitlines()) == 1
    assert f"the API server {url} does not answer" in result.stderr and "refused" in result.stderr


@pytest.mark.parametrize(
    "ask",
    [
        lambda server: server.find("/api/v1"),
        lambda server: server.patch("/api/v1", {}, content_type=api_server.APPLY_PATCH),
        lambda server: list(server.lines("/log", follow=False)),
        lambda server: list(server.lines("/log", follow=True)),
        lambda server: list(server.execute(["true"], namespace="a", pod="b", container="c", seconds=600)),
    ],
    ids=["get", "patch", "log", "followed log", "exec"],
)
def test_no_request_waits_for_ever_for_a_silent_server(port: socket.socket, monkeypatch: pytest.MonkeyPatch, ask) -> None:
    port.listen()
    monkeypatch.setattr(api_server, "REQUEST_SECONDS", 0.1)
    with pytest.raises(UnavailableError, match="timed out"):
        ask(ApiServer(None, warn=print))


@pytest.mark.parametrize("config", ["", "{", "applications: [a]", "applications: [{deployments: [{name: denoiser}]}]"])
def test_a_broken_serve_config_puts_no_stage_into_a_pool(config: str) -> None:
    assert replace(SERVING, serve_config=config).pools_of("denoiser") == []


def test_a_stage_is_found_in_all_its_pools_also_where_models_share_it() -> None:
    deployment = {"name": "stages", "ray_actor_options": {"label_selector": {"aiprod-pool": "in(h100,l4)"}}}
    config = {"applications": [{"args": {"stages": ["text_encoder"]}, "deployments": [deployment]}]}
    pools = [Pool(name, 1, 1, 1, []) for name in ("cpu", "h100", "l4")]
    assert replace(SERVING, serve_config=json.dumps(config), pools=pools).pools_of("text_encoder") == ["h100", "l4"]


def test_a_drain_cannot_be_undone_and_waited_for() -> None:
    result = run("drain", "--undo", "--wait")
    assert result.exit_code == 2 and "leave out --wait" in result.stderr


@pytest.mark.parametrize(
    ("changes", "outcome", "said"),
    [
        ({}, "serves", "aiprod-a"),
        ({"generation": 3}, "waits", "has not taken up"),
        ({"active": None}, "waits", "has not started a cluster"),
        ({"pending": Cluster("aiprod-b", RUNNING, [])}, "waits", "in cluster aiprod-b"),
        ({"active": Cluster("aiprod-a", {}, [])}, "waits", "the head starts"),
        ({"active": Cluster("aiprod-a", RUNNING | {"wan": {"status": "UNHEALTHY"}}, [])}, "waits", "wan is UNHEALTHY"),
        ({"conditions": {"Ready": Condition("False", "ZeroServeEndpoints", "")}}, "waits", "in cluster aiprod-a"),
        ({"conditions": {"Ready": Condition("False", "InitializingTimeout", "too slow")}}, "fails", "too slow; KubeRay has given up"),
        ({"is_suspended": True}, "fails", "suspended"),
    ],
)
def test_a_service_serves_when_its_only_cluster_runs_every_application_of_the_present_spec(changes: dict, outcome: str, said: str) -> None:
    verdict = judge(replace(SERVING, **changes), [], stale=None)
    assert verdict.outcome == outcome and said in str(verdict)


@pytest.mark.parametrize(
    ("cluster", "status", "outcome"),
    [("aiprod-b", "400 Bad Request", "fails"), ("aiprod-b", "503 Service Unavailable", "waits"), ("aiprod-a", "400 Bad Request", "waits")],
)
def test_only_its_own_refusal_of_the_config_fails_a_new_cluster(cluster: str, status: str, outcome: str) -> None:
    message = f"Failed to update serve applications to the RayCluster aiprod/{cluster}: err: UpdateDeployments fail: {status}"
    warning = Event("rayservice/aiprod", "FailedToUpdateServeApplications", message, "1")
    assert judge(replace(SERVING, pending=Cluster("aiprod-b", {}, [])), [warning], stale=None).outcome == outcome
