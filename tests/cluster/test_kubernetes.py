"""The manifests and `aiprod k8s …` against a real API server. KubeRay's operator and the kubelet are stand-ins."""

import asyncio
import json
import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path
from zipfile import ZipFile

import pytest
import yaml
from typer.testing import CliRunner, Result

from aiprod.cli.k8s import rollout
from aiprod.cli.main import app
from aiprod.kubernetes.cluster import api_server
from aiprod.kubernetes.supervisor import loop
from aiprod_components.hub.catalogue import CATALOGUE
from testbed.models.true_sizes import write_true_model
from tests.support.aiprod.kubernetes.manifests import NAMES, OVERLAYS, Document, cluster, groups, manifests, of_kind, rayservice, read
from tests.support.aiprod.kubernetes.stand_ins import NODE, OTHER_NODE, RUNNING, StandInKubelet, StandInKubeRay, pods_of, stand_in_kubelet
from tests.support.aiprod.kubernetes.strict import needs_crd
from tests.support.cluster.apiserver import TIMEOUT, ControlPlane, control_plane, until
from tests.support.hub import running_hub
from tests.support.tiny_models import write_model

pytestmark = pytest.mark.hosts

K8S = OVERLAYS.parent
PAGE = K8S.parent / "docs/clusters/kubernetes.md"
KEYS = ("PGPASSWORD", "REDIS_PASSWORD", "AIPROD_PEPPER", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
PROMETHEUS = ("monitoring.coreos.com", "PodMonitor", "PrometheusRule")
FAILED = {"api": {"status": "DEPLOY_FAILED", "message": "Traceback (most recent call last):\nConfigError: no such folder"}}
DEPLOYING = {"api": {"status": "DEPLOYING", "serveDeploymentStatuses": {"ingress": {"status": "UPDATING", "message": "1 replica more"}}}}
SETTINGS = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}, "data": {"PGHOST": "there"}}
IDLE = [lambda: None] * (rollout.POLLS_TO_CONFIRM + 1)  # pauses enough for a wrong outcome to count
STORAGE_CLASSES = "/apis/storage.k8s.io/v1/storageclasses"
NUMBERS = count()

Steps = list[Callable[[], object]]


@pytest.fixture(scope="module")
def plane(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ControlPlane]:
    with control_plane(tmp_path_factory.mktemp("kubernetes")) as started, pytest.MonkeyPatch.context() as patch:
        patch.setenv("KUBECONFIG", str(started.kubeconfig))
        patch.setenv("KUBECACHEDIR", str(started.folder / "cache"))
        started.install("ray.io", "RayService", "RayCluster", "RayJob")
        for name, is_default in {"standard": "true", "standard-rwx": "false"}.items():
            metadata = {"name": name, "annotations": {"storageclass.kubernetes.io/is-default-class": is_default}}
            started.create(STORAGE_CLASSES, {"metadata": metadata, "provisioner": "example.com/disks"})
        for namespace in ("aiprod", "monitoring"):
            create_namespace(started, namespace)
        yield started


@pytest.fixture
def prometheus(plane: ControlPlane) -> Iterator[None]:
    plane.install(*PROMETHEUS)
    yield
    plane.uninstall(*PROMETHEUS)


@pytest.fixture
def kuberay(plane: ControlPlane) -> StandInKubeRay:
    """A namespace of the test's own, with the Secret."""
    namespace = f"test-{next(NUMBERS)}"
    create_namespace(plane, namespace)
    return StandInKubeRay(plane, namespace)


@pytest.fixture
def kubelet(plane: ControlPlane) -> Iterator[StandInKubelet]:
    with stand_in_kubelet(plane) as listening:
        yield listening


@pytest.fixture
def serving(kuberay: StandInKubeRay) -> StandInKubeRay:
    """The service of the overlay `kind`, whose cluster `aiprod-a` serves."""
    succeeds(apply(kuberay, service()))
    kuberay.start_cluster("aiprod-a")
    kuberay.report(active="aiprod-a", applications=RUNNING)
    return kuberay


@pytest.fixture
def steps(monkeypatch: pytest.MonkeyPatch) -> Steps:
    """What happens while `apply --wait` pauses: one step in each pause, and no time passes."""
    planned: Steps = []
    pauses = count()

    def pause(_: float) -> None:
        assert next(pauses) < 50, "it waits for something that no step brings"
        if planned:
            planned.pop(0)()

    monkeypatch.setattr(rollout, "sleep", pause)
    return planned


def create_namespace(plane: ControlPlane, name: str) -> None:
    plane.create("/api/v1/namespaces", {"metadata": {"name": name}})
    plane.create(f"/api/v1/namespaces/{name}/secrets", {"metadata": {"name": "aiprod"}, "stringData": dict.fromkeys(KEYS, "test")})


def overlay(name: str) -> list[Document]:
    """Return the manifests of an overlay without their namespace."""
    documents = [each for each in manifests(name) if each["kind"] != "Namespace"]
    for document in documents:
        del document["metadata"]["namespace"]
    return documents


def service(*, config: str = "", image: str | None = None) -> list[Document]:
    """Return the RayService of `kind`, with an addition to its Serve config or another image for its head."""
    found = rayservice(overlay("kind"))
    found["spec"]["serveConfigV2"] += config
    if image:
        cluster([found])["headGroupSpec"]["template"]["spec"]["containers"][0]["image"] = image
    return [found]


def run(*arguments: str, text: str | None = None) -> Result:
    return CliRunner().invoke(app, ["k8s", *arguments], input=text, catch_exceptions=False)


def ask(kuberay: StandInKubeRay, *arguments: str) -> Result:
    return run(*arguments, "--namespace", kuberay.namespace)


def apply(kuberay: StandInKubeRay, documents: list[Document], *options: str) -> Result:
    return run("apply", "-", "--namespace", kuberay.namespace, *options, text=yaml.dump_all(documents, Dumper=yaml.CSafeDumper))


def succeeds(result: Result) -> str:
    assert result.exit_code == 0, result.output
    return result.stdout


def fails(result: Result, code: int = 1) -> str:
    """Return the line of the error."""
    assert result.exit_code == code, result.output
    return result.stderr.splitlines()[-1]


def stored(kuberay: StandInKubeRay) -> list[str]:
    """Name the objects of the namespace, of the kinds that come first and last in an overlay."""
    paths = [f"/api/v1/namespaces/{kuberay.namespace}/configmaps", kuberay.service.removesuffix("/aiprod")]
    return [each["metadata"]["name"] for path in paths for each in kuberay.plane.get(path)["items"]]


def heads_template(kuberay: StandInKubeRay) -> Document:
    return cluster([kuberay.plane.get(kuberay.service)])["headGroupSpec"]["template"]


def allow(kuberay: StandInKubeRay, *rights: str) -> None:
    """Give the user `limited` rights in the namespace, each as `VERB,VERB RESOURCE,RESOURCE`."""
    root, plane = f"/apis/rbac.authorization.k8s.io/v1/namespaces/{kuberay.namespace}", kuberay.plane
    rules = [{"apiGroups": ["*"], "verbs": verbs.split(","), "resources": what.split(",")} for verbs, what in map(str.split, rights)]
    plane.create(f"{root}/roles", {"metadata": {"name": "limited"}, "rules": rules})
    binding = {"roleRef": {"kind": "Role", "name": "limited"}, "subjects": [{"kind": "User", "name": "limited"}]}
    plane.create(f"{root}/rolebindings", {"metadata": {"name": "limited"}, **binding})
    attributes = {"namespace": kuberay.namespace, "verb": rules[0]["verbs"][0], "resource": rules[0]["resources"][0]}
    review = {"spec": {"user": "limited", "resourceAttributes": attributes}}
    until(lambda: plane.create("/apis/authorization.k8s.io/v1/subjectaccessreviews", review)["status"]["allowed"], "the rights")


def start_training(kuberay: StandInKubeRay) -> None:
    kuberay.start_cluster("aiprod-training-t", job=read(K8S / "training/rayjob.yaml")[0])


# From a model's name


@pytest.fixture
def installed(tmp_path: Path) -> Path:
    """A folder with what the wheel installs."""
    subprocess.run([sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", tmp_path], cwd=K8S.parent, check=True, timeout=TIMEOUT)
    with ZipFile(next(tmp_path.glob("*.whl"))) as wheel:
        wheel.extractall(tmp_path / "installed")
    return tmp_path / "installed"


def test_the_pages_three_commands_lead_from_a_name_to_a_service(plane: ControlPlane, installed: Path, tmp_path: Path, monkeypatch) -> None:
    """With the wheel, outside the checkout, in a namespace that does not exist. The hub has configs of the true size."""
    commands = re.findall(r"```sh\n(.*?)```", PAGE.read_text(encoding="utf-8"), re.DOTALL)[0]
    assert len(commands.splitlines()) == 3
    kuberay = StandInKubeRay(plane, "from-a-name")
    script = commands.replace("k8s init", f"k8s init -n {kuberay.namespace}")
    with running_hub(tmp_path / "hub", monkeypatch) as hub:
        model = write_true_model("wan2.2-5b", tmp_path / "wan", tiny=lambda name: write_model(name, tmp_path / name))
        hub.publish(CATALOGUE["wan2.2-5b"].repository, model)
        environment = os.environ | {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "PYTHONPATH": f"{installed}:{installed / 'aiprod_own_client'}",
            "HF_ENDPOINT": hub.url,
            "HF_HOME": str(tmp_path),
            "HF_HUB_OFFLINE": "0",
        }
        with subprocess.Popen(["timeout", str(TIMEOUT), "bash", "-ec", script], cwd=tmp_path, env=environment) as shell:
            until(lambda: shell.poll() is not None or plane.http.get(kuberay.service).is_success, "the RayService")
            kuberay.start_cluster("aiprod-a")
            kuberay.report(active="aiprod-a", applications=RUNNING)
        assert shell.returncode == 0

        overlay = tmp_path / "overlay"
        again = run("apply", str(overlay))
        assert "job.batch/aiprod-weights-" in succeeds(again) and again.stderr == ""
        assert plane.get(kuberay.service)["metadata"]["generation"] == 1
        kustomization = overlay / "kustomization.yaml"
        kustomization.write_text(kustomization.read_text().replace("-gpu", "-gpu-next"))
        assert "aiprod k8s render" in fails(run("apply", str(overlay)), 2)
        succeeds(run("render", str(overlay)))
        succeeds(run("apply", str(overlay)))


def test_the_secret_takes_what_is_named_and_keeps_its_pepper(kuberay: StandInKubeRay, monkeypatch) -> None:
    def write(*names: str) -> Result:
        return run("secret", "-", *names, "--namespace", kuberay.namespace, text=json.dumps(service()[0]))

    path = f"/api/v1/namespaces/{kuberay.namespace}/secrets/aiprod"
    kuberay.plane.delete(path)
    for name in (*KEYS, "HF_TOKEN"):
        monkeypatch.setenv(name, "hunter2")
    assert "PGPASSWORD REDIS_PASSWORD" in fails(write(), 2)
    assert "hunter2" not in fails(write("PGPASSWORD=hunter2"), 2) + succeeds(write("PGPASSWORD", "REDIS_PASSWORD"))
    first = kuberay.plane.get(path)["data"]
    assert first.keys() == {"PGPASSWORD", "REDIS_PASSWORD", "AIPROD_PEPPER"}
    assert "AIPROD_PEPPER" in fails(write("AIPROD_PEPPER"), 2)
    succeeds(write("HF_TOKEN"))
    assert kuberay.plane.get(path)["data"] == first | {"HF_TOKEN": "aHVudGVyMg=="}


# apply


@pytest.mark.parametrize("has_finalizer", [True, False], ids=["as shipped", "of an earlier release"])
@pytest.mark.parametrize("kind", ["rayservices", "rayjobs"])
def test_a_second_apply_succeeds_after_kuberays_own_write(kuberay: StandInKubeRay, kind: str, has_finalizer: bool) -> None:
    (document,) = service() if kind == "rayservices" else read(K8S / "training/rayjob.yaml")
    group = (document["spec"].get("rayClusterConfig") or document["spec"]["rayClusterSpec"])["workerGroupSpecs"][0]
    if not has_finalizer:
        del document["metadata"]["finalizers"]
        group.pop("scaleStrategy", None)
    path = f"/apis/ray.io/v1/namespaces/{kuberay.namespace}/{kind}/{document['metadata']['name']}"
    succeeds(apply(kuberay, [document]))
    kuberay.add_finalizer(path)
    assert kuberay.plane.get(path)["metadata"]["generation"] == (1 if has_finalizer else 2)
    group["maxReplicas"] += 1
    succeeds(apply(kuberay, [document]))


def test_a_config_that_does_not_fit_its_pools_is_applied_only_unchecked(kuberay: StandInKubeRay) -> None:
    documents = overlay("kind")
    cluster(documents)["workerGroupSpecs"].remove(groups(documents)["denoise"])
    assert "miniature.denoiser" in fails(apply(kuberay, documents), 2) and stored(kuberay) == []
    succeeds(apply(kuberay, documents, "--unchecked"))


@pytest.mark.usefixtures("prometheus")
@pytest.mark.parametrize("name", NAMES)
def test_an_overlay_is_applied_strictly_and_its_pods_are_admitted_as_restricted(plane: ControlPlane, name: str) -> None:
    result = run("apply", str(OVERLAYS / name))
    lines = succeeds(result).splitlines()
    assert len(lines) == len(manifests(name)) and result.stderr == ""
    assert (lines[0], lines[-1]) == ("namespace/aiprod serverside-applied", "rayservice.ray.io/aiprod serverside-applied")
    spec = plane.get(StandInKubeRay(plane, "aiprod").service)["spec"]
    assert spec["serveConfigV2"] == (OVERLAYS / name / "serve_config.yaml").read_text(encoding="utf-8")
    for pod in pods_of(spec["rayClusterConfig"], "aiprod-a").values():
        plane.create("/api/v1/namespaces/aiprod/pods", pod, dryRun="All")
    plain = {"metadata": {"name": "plain"}, "spec": {"containers": [{"name": "plain", "image": "plain"}]}}
    assert "violates PodSecurity" in plane.http.post("/api/v1/namespaces/aiprod/pods?dryRun=All", json=plain).text


@pytest.mark.usefixtures("prometheus")
@pytest.mark.parametrize(
    ("folder", "path"),
    [
        ("training", "/apis/ray.io/v1/namespaces/aiprod/rayjobs/aiprod-training"),
        ("dashboards", "/api/v1/namespaces/monitoring/configmaps/aiprod-dashboards"),
        ("alerts", "/apis/monitoring.coreos.com/v1/namespaces/monitoring/prometheusrules/aiprod"),
    ],
)
def test_what_goes_with_the_overlays_is_applied_strictly(plane: ControlPlane, folder: str, path: str) -> None:
    succeeds(run("apply", str(K8S / folder), "--namespace", "monitoring"))
    assert [each["manager"] for each in plane.get(path)["metadata"]["managedFields"]] == ["aiprod"]


def test_without_prometheus_kinds_nothing_of_a_gpu_overlay_is_applied(kuberay: StandInKubeRay) -> None:
    said = fails(apply(kuberay, overlay("gpu-ltx2")))
    assert "nothing was applied: the cluster has no kind PodMonitor in monitoring.coreos.com/v1; install Prometheus' operator" in said
    assert stored(kuberay) == []


def test_without_a_key_of_its_secret_nothing_is_applied(kuberay: StandInKubeRay) -> None:
    secret = f"/api/v1/namespaces/{kuberay.namespace}/secrets/aiprod"
    kuberay.plane.patch(secret, {"data": {"AIPROD_PEPPER": None}})
    assert "Secret aiprod lacks AIPROD_PEPPER;" in fails(apply(kuberay, overlay("kind")))
    kuberay.plane.delete(secret)
    assert "Secret aiprod lacks AIPROD_PEPPER, PGPASSWORD, REDIS_PASSWORD;" in fails(apply(kuberay, service()))
    assert stored(kuberay) == []


def test_a_secret_among_the_manifests_counts(kuberay: StandInKubeRay) -> None:
    kuberay.plane.delete(f"/api/v1/namespaces/{kuberay.namespace}/secrets/aiprod")
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "aiprod"}, "stringData": dict.fromkeys(KEYS, "test")}
    succeeds(apply(kuberay, [*service(), secret]))
    assert stored(kuberay) == ["aiprod"]


@pytest.mark.parametrize(
    ("kind", "wrong", "said"),
    [
        ("PodDisruptionBudget", {"minAvailible": 1}, "minAvailible"),
        ("PodDisruptionBudget", {"minAvailable": -1}, "must be greater than or equal to 0"),
        pytest.param("RayService", {"serveConfigV3": ""}, "serveConfigV3", marks=needs_crd),
    ],
)
def test_one_object_that_would_be_refused_keeps_all_from_being_applied(kuberay: StandInKubeRay, kind: str, wrong: Document, said: str):
    documents = overlay("kind")
    of_kind(documents, kind)[0]["spec"] |= wrong
    error = fails(apply(kuberay, documents))
    assert f"nothing was applied: {kind.lower()}" in error and said in error and stored(kuberay) == []


def test_what_only_an_administrator_can_mend_keeps_all_from_being_applied(kuberay: StandInKubeRay) -> None:
    documents = overlay("kind")
    of_kind(documents, "PersistentVolumeClaim")[0]["spec"]["storageClassName"] = "fast"
    groups(documents)["denoise"]["template"]["spec"]["runtimeClassName"] = "nvidia"
    operator = {"name": "operator", "labels": {"app.kubernetes.io/component": "kuberay-operator"}}
    kuberay.plane.create(kuberay.pods, {"metadata": operator, "spec": {"containers": [{"name": "operator", "image": "operator"}]}})
    try:
        said = fails(apply(kuberay, documents))
    finally:
        kuberay.plane.delete(f"{kuberay.pods}/operator", gracePeriodSeconds="0")
    assert "no storage class fast" in said and "no RuntimeClass nvidia" in said and f"runs in namespace {kuberay.namespace}" in said
    assert stored(kuberay) == []


def test_only_a_secret_that_pods_get_changes_their_template_and_its_first_value_brings_that_back(kuberay: StandInKubeRay) -> None:
    def template_after(**change: str) -> Document:
        kuberay.plane.patch(f"/api/v1/namespaces/{kuberay.namespace}/secrets/aiprod", {"stringData": change})
        succeeds(apply(kuberay, service()))
        return heads_template(kuberay)

    first = template_after()
    assert template_after(UNUSED="new") == first != template_after(PGPASSWORD="new") != template_after(PGPASSWORD="newer")
    assert template_after(PGPASSWORD="test") == first


def test_a_variable_that_kubectl_changes_starts_a_cluster_and_spares_the_active_one(kuberay: StandInKubeRay, monkeypatch) -> None:
    def template_after(value: str) -> Document:
        kuberay.plane.patch(f"{maps}/aiprod", {"data": {"GREETING": value}})
        supervising.reconcile()
        return heads_template(kuberay)

    maps = f"/api/v1/namespaces/{kuberay.namespace}/configmaps"
    variables = SETTINGS | {"metadata": {"name": "aiprod"}, "data": {"GREETING": "hello"}}
    succeeds(apply(kuberay, [variables, *service()]))
    kuberay.start_cluster("aiprod-a")
    kuberay.report(active="aiprod-a", applications=RUNNING)
    monkeypatch.setattr(loop, "APPLY_SECONDS", 1e-9)
    supervising = loop.Supervisor(api_server.ApiServer(None, warn=print), namespace=kuberay.namespace, name="aiprod", say=lambda _: None)
    first = template_after("hello")
    assert template_after("wrong") != first
    worker = kuberay.plane.get(f"{kuberay.clusters}/aiprod-a")["spec"]["workerGroupSpecs"][0]["template"]["spec"]["containers"][0]
    assert kuberay.plane.get(f"{maps}/{worker['envFrom'][0]['configMapRef']['name']}")["data"] == {"GREETING": "hello"}
    assert template_after("hello") == first
    succeeds(apply(kuberay, [variables | {"data": {"GREETING": "other"}}, *service()], "--force"))
    assert first != heads_template(kuberay) == template_after("other")
    assert template_after("hello") == first


def test_a_quota_of_gpus_that_is_used_up_is_named(kuberay: StandInKubeRay) -> None:
    quotas, gpus = f"/api/v1/namespaces/{kuberay.namespace}/resourcequotas", {"requests.nvidia.com/gpu": "3"}
    kuberay.plane.create(quotas, {"metadata": {"name": "team"}, "spec": {"hard": gpus}})
    kuberay.plane.patch(f"{quotas}/team/status", {"status": {"hard": gpus, "used": gpus}})
    assert "all 3 GPUs of ResourceQuota team" in apply(kuberay, service(), "--dry-run").stderr


def test_a_dry_run_changes_nothing(kuberay: StandInKubeRay) -> None:
    assert succeeds(apply(kuberay, [SETTINGS], "--dry-run")) == "configmap/settings serverside-applied (server dry run)\n"
    assert stored(kuberay) == []


def test_a_namespace_must_exist_or_be_among_the_manifests(plane: ControlPlane) -> None:
    place = StandInKubeRay(plane, "not-yet")
    assert 'namespaces "not-yet" not found' in fails(apply(place, [SETTINGS]))
    succeeds(apply(place, [SETTINGS, {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "not-yet"}}]))
    assert stored(place) == ["settings"]


def test_fields_of_others_are_taken_over_only_by_force(kuberay: StandInKubeRay) -> None:
    path = f"/api/v1/namespaces/{kuberay.namespace}/configmaps"
    kuberay.plane.create(path, SETTINGS | {"data": {"PGHOST": "theirs"}})
    said = fails(apply(kuberay, [SETTINGS]))
    assert ".data.PGHOST" in said and "--force" in said
    succeeds(apply(kuberay, [SETTINGS], "--force"))
    assert kuberay.plane.get(f"{path}/settings")["data"] == {"PGHOST": "there"}


def test_the_rights_that_the_page_lists_suffice_without_those_to_secrets_and_events(serving: StandInKubeRay, kubelet, steps) -> None:
    assert "docs/clusters/kubernetes.md lists the rights" in fails(ask(serving, "status", "--context", "limited"))
    allow(serving, "get,create,patch rayservices", "list,patch rayclusters", "list pods", "get pods/log", "get,create pods/exec")
    assert "serves what was applied" in succeeds(apply(serving, service(), "--wait", "--context", "limited"))
    for command in (["status"], ["logs", "head"], ["drain"]):
        succeeds(ask(serving, *command, "--context", "limited"))


def test_a_changed_min_and_max_reach_the_newest_cluster_and_nothing_else_changes(serving: StandInKubeRay) -> None:
    serving.start_cluster("aiprod-b")
    serving.report(active="aiprod-a", pending="aiprod-b")
    serving.plane.patch(f"{serving.clusters}/aiprod-a", [{"op": "replace", "path": "/spec/workerGroupSpecs/1/replicas", "value": 3}])
    expected = {name: serving.plane.get(f"{serving.clusters}/{name}")["spec"] for name in ("aiprod-a", "aiprod-b")}
    documents = service()
    groups(documents)["denoise"] |= {"replicas": 2, "minReplicas": 2, "maxReplicas": 5}
    succeeds(apply(serving, documents, "--dry-run"))
    assert "raycluster.ray.io/aiprod-b pool denoise: min 1 -> 2, max 3 -> 5" in succeeds(apply(serving, documents))
    expected["aiprod-b"]["workerGroupSpecs"][1] |= {"minReplicas": 2, "maxReplicas": 5}
    for name, spec in expected.items():
        assert serving.plane.get(f"{serving.clusters}/{name}")["spec"] == spec
    assert "raycluster" not in succeeds(apply(serving, documents))


def test_sizes_that_come_with_another_image_leave_the_active_cluster_alone(serving: StandInKubeRay) -> None:
    documents = service(image="aiprod:broken")
    groups(documents)["denoise"]["maxReplicas"] = 2
    assert "raycluster" not in succeeds(apply(serving, documents))


def test_changed_tolerations_are_said_not_to_reach_the_running_cluster(serving: StandInKubeRay) -> None:
    documents = service()
    groups(documents)["flow"]["template"]["spec"]["tolerations"].append({"key": "spot", "operator": "Exists"})
    assert "aiprod-a pool flow keeps its tolerations" in succeeds(apply(serving, documents))


# apply --wait


def test_waiting_follows_a_first_start_until_it_serves(kuberay: StandInKubeRay, kubelet: StandInKubelet, steps: Steps) -> None:
    steps += [
        lambda: kuberay.report(pending="aiprod-a"),
        lambda: kuberay.start_cluster("aiprod-a"),
        lambda: kuberay.warn("FailedToCreateWorkerPod", "exceeded quota", kind="RayCluster", name="aiprod-a"),
        lambda: kuberay.warn("Unhealthy", "Startup probe failed", kind="Pod", name="aiprod-a-head"),
        *[lambda: None] * rollout.POLLS_TO_REPORT,
        lambda: kuberay.report(pending="aiprod-a", applications=DEPLOYING),
        lambda: kuberay.report(active="aiprod-a", applications=RUNNING),
    ]
    result = apply(kuberay, service(), "--wait")
    assert succeeds(result).endswith("rayservice.ray.io/aiprod serves what was applied\n") and steps == [] and kubelet.commands == []
    assert result.stderr.splitlines()[1:] == [
        "waiting: in cluster aiprod-a, the head starts",
        "waiting: in cluster aiprod-a, Serve has no application yet",
        "warning: raycluster/aiprod-a: FailedToCreateWorkerPod: exceeded quota",
        "waiting: in cluster aiprod-a, the stages load",
    ]


def test_a_new_serve_config_that_fails_is_not_taken_for_served_while_the_service_stays_ready(serving: StandInKubeRay, steps: Steps) -> None:
    # KubeRay's first status of the new generation has the states from before it sent the config.
    steps += [lambda each=each: serving.report(active="aiprod-a", applications=each) for each in (RUNNING, DEPLOYING, FAILED)]
    said = fails(apply(serving, service(config="# new\n"), "--wait"))
    assert "will not serve this: in cluster aiprod-a, api is DEPLOY_FAILED" in said and "no such folder" in said


def test_the_failure_of_the_config_before_does_not_count_against_its_repair(serving: StandInKubeRay, steps: Steps) -> None:
    serving.report(active="aiprod-a", applications=FAILED)
    steps += [lambda each=each: serving.report(active="aiprod-a", applications=each) for each in (FAILED, DEPLOYING, RUNNING)]
    assert "serves what was applied" in succeeds(apply(serving, service(config="# repaired\n"), "--wait"))


def test_a_config_that_serve_refuses_ends_the_wait_though_only_an_event_says_so(serving: StandInKubeRay, steps: Steps) -> None:
    note = (
        f"Failed to update serve applications to the RayCluster {serving.namespace}/aiprod-a: fail to create / update Serve applications."
    )
    steps.append(lambda: serving.warn("FailedToUpdateServeApplications", f"{note} err: UpdateDeployments fail: 400 Bad Request no name"))
    assert "Serve refuses the config: Bad Request no name" in fails(apply(serving, service(config="# wrong\n"), "--wait"))
    steps += [*IDLE, lambda: serving.report(active="aiprod-a", applications=RUNNING)]
    assert "serves what was applied" in succeeds(apply(serving, service(config="# repaired\n"), "--wait"))


def test_a_spec_that_kuberay_refuses_ends_the_wait_until_it_is_repaired(serving: StandInKubeRay, steps: Steps) -> None:
    steps.append(lambda: serving.refuse_spec("the spec is wrong"))
    for _ in range(2):  # the second time nothing changes, and KubeRay writes nothing
        assert "KubeRay refuses it: the spec is wrong" in fails(apply(serving, service(image="wrong"), "--wait"))
    steps += [*IDLE, lambda: serving.report(active="aiprod-a", applications=RUNNING)]
    assert "serves what was applied" in succeeds(apply(serving, service(), "--wait"))


def test_a_wait_that_times_out_names_the_pod_without_a_node_and_drains_nothing(serving: StandInKubeRay, kubelet: StandInKubelet) -> None:
    succeeds(apply(serving, service(image="new")))
    serving.start_cluster("aiprod-b")
    serving.start_pod("aiprod-b", "flow", node=None)
    serving.report(active="aiprod-a", pending="aiprod-b")
    said = fails(apply(serving, service(image="new"), "--wait", "--timeout", "0"))
    assert "pod/aiprod-b-flow: waits: 0/2 nodes are available" in said and "--timeout" in said and kubelet.commands == []


def test_a_wait_ends_when_somebody_else_changes_the_service(serving: StandInKubeRay, steps: Steps) -> None:
    steps.append(lambda: serving.plane.patch(serving.service, {"spec": {"serveConfigV2": "theirs: 1"}}))
    assert "somebody else has changed RayService aiprod" in fails(apply(serving, service(config="# mine\n"), "--wait"))


def test_a_wait_outlasts_an_api_server_that_is_silent_for_a_while(serving: StandInKubeRay, steps: Steps, monkeypatch) -> None:
    process, seconds = serving.plane.api_server, api_server.REQUEST_SECONDS

    def send(number: signal.Signals, limit: float) -> None:
        process.send_signal(number)
        monkeypatch.setattr(api_server, "REQUEST_SECONDS", limit)

    steps += [lambda: send(signal.SIGSTOP, 0.1), lambda: send(signal.SIGCONT, seconds)]
    steps.append(lambda: serving.report(active="aiprod-a", applications=RUNNING))
    try:
        result = apply(serving, service(config="# new\n"), "--wait")
    finally:
        process.send_signal(signal.SIGCONT)
    assert "serves what was applied" in succeeds(result) and "does not answer" in result.stderr


def upgrade(kuberay: StandInKubeRay) -> Steps:
    return [
        lambda: kuberay.report(active="aiprod-a", pending="aiprod-b"),
        lambda: kuberay.start_cluster("aiprod-b"),
        lambda: kuberay.report(active="aiprod-a", pending="aiprod-b", applications=DEPLOYING),
        lambda: kuberay.report(active="aiprod-b", applications=RUNNING),
    ]


def test_the_old_cluster_is_drained_once_the_new_one_serves(serving: StandInKubeRay, kubelet: StandInKubelet, steps: Steps) -> None:
    start_training(serving)
    before_the_switch: list[object] = []
    *starting, switch = upgrade(serving)
    steps += [*starting, lambda: before_the_switch.extend(kubelet.commands), switch]
    assert "aiprod-a finishes its jobs and claims no more" in succeeds(apply(serving, service(image="new"), "--wait"))
    assert before_the_switch == [] and kubelet.commands == [("aiprod-a-head", "ray-head", ["aiprod", "drain"])]


def test_an_old_cluster_that_cannot_drain_is_a_warning(serving: StandInKubeRay, kubelet: StandInKubelet, steps: Steps) -> None:
    kubelet.output, kubelet.exit_code = "Error: No such command 'drain'.\n", 2
    steps += upgrade(serving)
    result = apply(serving, service(image="new"), "--wait")
    assert "No such command" in succeeds(result) and "claims no more" not in result.stdout
    assert "the old cluster aiprod-a still claims jobs" in result.stderr and "aiprod k8s drain --cluster aiprod-a" in result.stderr


# status


def test_status_shows_conditions_applications_pools_and_pods(serving: StandInKubeRay) -> None:
    serving.report(active="aiprod-a", applications=DEPLOYING)
    serving.start_pod("aiprod-a", "flow", node=None)
    rows = [" ".join(line.split()) for line in succeeds(ask(serving, "status")).splitlines()]
    assert {"active cluster aiprod-a", "api ingress UPDATING", "denoise 1 1 1 3", "flow 0 0 0 2"} <= set(rows)
    assert rows[0].startswith("degraded: ") and any(row.startswith("Ready True") for row in rows)
    assert "aiprod-a-flow flow aiprod-a Pending False 0 0/2 nodes are available: 2 Insufficient cpu." in rows


def test_status_as_json_has_the_keys_of_the_release(serving: StandInKubeRay) -> None:
    facts = json.loads(succeeds(ask(serving, "status", "--json")))
    assert (facts["ready"], facts["is_upgrading"], facts["applications"]) == (True, False, RUNNING)
    assert facts["conditions"] == {"Ready": "True", "UpgradeInProgress": "False"} and facts["messages"].keys() == facts["conditions"].keys()
    assert facts["groups"][1] == {"name": "denoise", "ready": 1, "desired": 1, "minimum": 1, "maximum": 3}
    head = {"name": "aiprod-a-head", "pool": "head", "cluster": "aiprod-a", "phase": "Running", "is_ready": True, "restarts": 0}
    assert facts["pods"][0] == head | {"node": NODE, "waits_for": None}


@pytest.mark.parametrize("active", ["", "aiprod-a"], ids=["first start", "upgrade"])
def test_status_says_why_a_pending_cluster_fails(serving: StandInKubeRay, active: str) -> None:
    serving.start_cluster("aiprod-b")
    serving.report(active=active, pending="aiprod-b", applications=FAILED)
    said = succeeds(ask(serving, "status"))
    assert said.startswith("failed: in cluster aiprod-b, api is DEPLOY_FAILED: ConfigError: no such folder") and "Traceback" not in said
    assert ask(serving, "status", "--check").exit_code == 1
    facts = json.loads(succeeds(ask(serving, "status", "--json")))
    assert facts["pending"]["applications"] == facts["applications"] == FAILED
    assert ((facts["active"] or {"name": ""})["name"], facts["is_upgrading"]) == (active, bool(active))


def test_status_shows_a_change_that_kuberay_has_not_taken_up_with_the_warnings_about_the_service(serving: StandInKubeRay) -> None:
    succeeds(apply(serving, service(config="# wrong\n")))
    serving.warn("FailedToCreateRayCluster", "no name")
    serving.warn("InvalidRayJobSpec", "not the service's", kind="RayJob", name="aiprod-training")
    said = succeeds(ask(serving, "status"))
    assert "has not taken up the change" in said and "warning: rayservice/aiprod: FailedToCreateRayCluster: no name\n" in said
    facts = json.loads(succeeds(ask(serving, "status", "--json")))
    assert facts["is_observed"] is False and [each["message"] for each in facts["warnings"]] == ["no name"]


def test_status_without_a_service_says_how_to_create_one(kuberay: StandInKubeRay) -> None:
    assert "has no RayService aiprod; create it with `aiprod k8s apply`" in fails(ask(kuberay, "status"))


# logs


@pytest.mark.usefixtures("kubelet")
@pytest.mark.parametrize(
    ("arguments", "pod", "container"),
    [
        (["denoise"], "aiprod-a-denoise", "ray-worker"),
        (["aiprod-a-cpu"], "aiprod-a-cpu", "ray-worker"),
        (["head"], "aiprod-a-head", "ray-head"),
        (["head", "--container", "autoscaler"], "aiprod-a-head", "autoscaler"),
        (["training-head"], "aiprod-training-t-head", "ray"),
    ],
)
def test_logs_are_those_of_the_pods_that_something_runs_on(serving: StandInKubeRay, arguments: list[str], pod: str, container: str) -> None:
    start_training(serving)
    lines = succeeds(ask(serving, "logs", *arguments, "--tail", "2")).splitlines()
    assert lines == [f"[pod/{pod}/{container}] two of {pod}", f"[pod/{pod}/{container}] three of {pod}"]


def test_the_lines_of_a_stage_or_a_job_are_found_behind_those_of_others(serving: StandInKubeRay, kubelet: StandInKubelet) -> None:
    failure = ("ERROR 2026-01-01 00:00:01,000 api_dispatcher a1 -- job video_1 failed", "Traceback (most recent call last):")
    as_json = '{"application": "api", "deployment": "dispatcher", "message": "waits", "job": "video_2"}'
    others = ("WARNING 2026-01-01 00:00:02,000 api_ingress b2 -- the dispatcher", "[2026-01-01 00:00:03,000 W 1 1] (raylet) slow", " more")
    kubelet.log = (*failure, as_json, *others)

    def lines(*arguments: str) -> list[str]:
        return [line.partition("] ")[2] for line in succeeds(ask(serving, "logs", *arguments)).splitlines()]

    assert lines("dispatcher") == [*failure, as_json] and lines("dispatcher", "--tail", "1") == [as_json]
    assert lines("video_1") == [line for line in failure for _ in ("head", "cpu", "denoise")]
    assert lines("dispatcher", "--follow", "--tail", "1") == [as_json]


@pytest.mark.usefixtures("kubelet")
def test_the_head_of_another_cluster_is_not_the_services_whatever_its_labels(serving: StandInKubeRay) -> None:
    start_training(serving)
    serving.plane.patch(f"{serving.pods}/aiprod-training-t-head", {"metadata": {"labels": {"aiprod-pool": "head"}}})
    assert "training" not in succeeds(ask(serving, "logs", "head")) + succeeds(ask(serving, "status"))


def test_the_logs_of_a_pool_are_followed_side_by_side(serving: StandInKubeRay, kubelet: StandInKubelet) -> None:
    serving.start_pod("aiprod-a", "cpu", suffix="2")
    kubelet.followers = asyncio.Barrier(2)
    lines = succeeds(ask(serving, "logs", "cpu", "--follow")).splitlines()
    assert {"[pod/aiprod-a-cpu/ray-worker] later", "[pod/aiprod-a-cpu2/ray-worker] later"} <= set(lines)


@pytest.mark.usefixtures("kubelet")
def test_a_log_that_cannot_be_read_does_not_hide_the_others(serving: StandInKubeRay) -> None:
    serving.start_pod("aiprod-a", "cpu", suffix="0", node="lost")
    serving.start_pod("aiprod-a", "cpu", suffix="1")
    result = ask(serving, "logs", "cpu")
    assert "the log of pod aiprod-a-cpu0 could not be read" in fails(result) and "three of aiprod-a-cpu1" in result.stdout
    assert ask(serving, "logs", "cpu", "--follow").stderr.startswith("warning: the log of pod aiprod-a-cpu0 could not be read")


def test_logs_of_nobody_say_who_there_is(serving: StandInKubeRay) -> None:
    assert "its pools are head, cpu, denoise" in fails(ask(serving, "logs", "denoisers"), 2)
    assert "pool flow of RayService aiprod has no pod now" in fails(ask(serving, "logs", "optical_flow"), 2)


# drain


@pytest.mark.parametrize(
    ("options", "pod", "passed"),
    [
        ([], "aiprod-a-head", []),
        (["--wait"], "aiprod-a-head", ["--wait"]),
        (["--undo"], "aiprod-a-head", ["--undo"]),
        (["--cluster", "aiprod-b"], "aiprod-b-head", []),
    ],
)
def test_drain_runs_in_the_head_of_the_active_cluster(serving: StandInKubeRay, kubelet, options: list[str], pod: str, passed: list[str]):
    serving.start_cluster("aiprod-b")
    serving.report(active="aiprod-a", pending="aiprod-b")
    assert succeeds(ask(serving, "drain", *options)) == kubelet.output
    assert kubelet.commands == [(pod, "ray-head", ["aiprod", "drain", *passed])]


@pytest.mark.parametrize(("exit_code", "said"), [(1, "failed: command terminated with non-zero exit code"), (None, "has not ended within")])
def test_a_drain_that_fails_or_never_ends_is_an_error(serving: StandInKubeRay, kubelet, exit_code: int | None, said: str) -> None:
    kubelet.exit_code = exit_code
    error = fails(ask(serving, "drain", "--wait", "--timeout", str(TIMEOUT if exit_code else 1)))
    assert f"`aiprod drain --wait` in pod aiprod-a-head {said}" in error


def test_a_drain_that_cannot_start_says_why(serving: StandInKubeRay) -> None:
    allow(serving, "get,list rayservices,rayclusters,pods")
    assert 'did not start: pods "aiprod-a-head" is forbidden' in fails(ask(serving, "drain", "--context", "limited"))
    serving.plane.delete(f"{serving.pods}/aiprod-a-head")
    assert "no running head of cluster aiprod-a" in fails(ask(serving, "drain"))
    serving.report(pending="aiprod-a")
    assert "has no active cluster yet" in fails(ask(serving, "drain"))


# Disruption budgets


def protect(kuberay: StandInKubeRay, **healthy: int) -> None:
    """Apply the budgets of `kind`, and wait until the controller has counted so many ready pods of each pool."""
    succeeds(apply(kuberay, of_kind(overlay("kind"), "PodDisruptionBudget")))
    for pool, pods in healthy.items():
        path = f"/apis/policy/v1/namespaces/{kuberay.namespace}/poddisruptionbudgets/aiprod-{pool}"
        until(lambda path=path, pods=pods: kuberay.plane.get(path)["status"]["currentHealthy"] >= pods, f"the budget of {pool}")


def can_evict(kuberay: StandInKubeRay, pod: str) -> bool:
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}, "deleteOptions": {"dryRun": ["All"]}}
    answer = kuberay.plane.http.post(f"{kuberay.pods}/{pod}/eviction", json=eviction)
    assert answer.is_success or "disruption budget" in answer.text, answer.text
    return answer.is_success


def test_the_serving_head_cannot_be_evicted_beside_the_training_job(serving: StandInKubeRay) -> None:
    start_training(serving)
    protect(serving, head=1)
    assert (can_evict(serving, "aiprod-a-head"), can_evict(serving, "aiprod-training-t-head")) == (False, True)


def test_a_spare_pod_allows_an_eviction_only_when_it_is_ready(serving: StandInKubeRay) -> None:
    serving.start_pod("aiprod-a", "denoise", suffix="-idle", ready=False)
    protect(serving, denoise=1)
    assert not can_evict(serving, "aiprod-a-denoise")
    serving.start_pod("aiprod-a", "denoise", suffix="-busy")
    protect(serving, denoise=2)
    assert can_evict(serving, "aiprod-a-denoise")


@pytest.mark.usefixtures("kubelet")
def test_the_commands_of_the_page_empty_a_node_with_protected_pods(serving: StandInKubeRay, tmp_path: Path) -> None:
    elsewhere = serving.start_pod("aiprod-a", "flow", node=OTHER_NODE)
    protect(serving, head=1, cpu=1, denoise=1)
    (commands,) = re.findall(r"```sh\n(kubectl cordon .*?)```", PAGE.read_text(encoding="utf-8"), re.DOTALL)
    script = commands.replace("-n aiprod", f"-n {serving.namespace}").replace("NODE", NODE)
    for pod in serving.plane.get("/api/v1/pods")["items"]:  # those that other tests have left on the node
        if pod["metadata"]["namespace"] != serving.namespace:
            serving.plane.delete("/api/v1/namespaces/{namespace}/pods/{name}".format(**pod["metadata"]), gracePeriodSeconds="0")
    with (tmp_path / "output").open("w") as output:
        shell = subprocess.Popen(["timeout", str(TIMEOUT), "bash", "-ec", script], stdout=output, stderr=output)
    try:
        until(lambda: serving.remove_ended_pods() or shell.poll() is not None, "the end of the commands")
    finally:
        shell.terminate()  # `timeout` passes it on to its process group
        shell.wait(TIMEOUT)
    assert shell.returncode == 0, (tmp_path / "output").read_text()
    assert [pod["metadata"]["name"] for pod in serving.plane.get(serving.pods)["items"]] == [elsewhere]
