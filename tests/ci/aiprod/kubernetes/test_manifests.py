"""Manifests are valid for the API server, KubeRay and Ray, and every typo in them is found."""

import copy
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from ray.serve._private import constants as serve_constants
from typer.main import get_command

from aiprod.capacity.pools import POOL_LABEL as POOL
from aiprod.capacity.pools import Pools
from aiprod.cli.main import app
from aiprod.kubernetes.overlay.config_check import check_service
from aiprod.kubernetes.overlay.renderer import stale_files
from aiprod_components.errors import ConfigError
from deployments.config.serve_config import check_config
from k8s.render import OVERLAYS
from testbed.instruments.gpu_overlays import MODELS, planned
from tests.support.aiprod.kubernetes.manifests import NAMES, Document, manifests, needs_kubectl, of_kind, rayservice, read, serve_config
from tests.support.aiprod.kubernetes.references import reference_faults
from tests.support.aiprod.kubernetes.strict import needs_crd, schema_faults

TRAINING = OVERLAYS.parent / "training"
GROUP = ("spec", "rayClusterConfig", "workerGroupSpecs", 0)


def faults(documents: list[Document]) -> list[str]:
    return [fault for document in documents for fault in schema_faults(document)] or list(reference_faults(documents))


def training_documents() -> list[Document]:
    return [document for name in read(TRAINING / "kustomization.yaml")[0]["resources"] for document in read(TRAINING / name)]


def allowed_labels(selector: Document) -> dict[str, list[str]]:
    allowed = {key: [value] for key, value in selector.get("matchLabels", {}).items()}
    return allowed | {each["key"]: each["values"] for each in selector.get("matchExpressions", ())}


def selects(selector: Document, labels: dict[str, str]) -> bool:
    return all(labels.get(key) in values for key, values in allowed_labels(selector).items())


@needs_crd
@pytest.mark.parametrize("overlay", NAMES)
def test_an_overlay_is_valid(overlay: str) -> None:
    assert faults(manifests(overlay)) == []


@needs_crd
def test_the_training_job_is_valid_and_runs_a_command_that_there_is() -> None:
    documents = training_documents()
    assert [fault for document in documents for fault in schema_faults(document)] == []
    (job,) = of_kind(documents, "RayJob")
    _, name, *arguments = job["spec"]["entrypoint"].split()
    command: Any = get_command(app).commands[name]  # type: ignore[attr-defined]
    asked = command.make_context(name, arguments).params
    assert (asked["workers"], asked["settings"]) == (2, ["device=cuda", "memory=80"])


@pytest.mark.parametrize("overlay", NAMES)
def test_kuberay_reaches_the_training_head_and_nothing_else_takes_it_for_the_services(overlay: str) -> None:
    labels = read(TRAINING / "rayjob.yaml")[0]["spec"]["rayClusterSpec"]["headGroupSpec"]["template"]["metadata"]["labels"]
    choosing = set()
    for document in manifests(overlay):
        selector = document.get("spec", {}).get("podSelector") or document.get("spec", {}).get("selector") or {}
        if POOL in allowed_labels(selector) and selects(selector, labels):
            choosing.add(document["metadata"]["name"])
    assert choosing == {"operator-to-head"}


def test_only_training_pods_reach_the_ranks_also_where_the_service_is_not_installed() -> None:
    (job,), (policy,) = (of_kind(training_documents(), kind) for kind in ("RayJob", "NetworkPolicy"))
    cluster = job["spec"]["rayClusterSpec"]
    head, worker = (group["template"]["metadata"]["labels"] for group in (cluster["headGroupSpec"], *cluster["workerGroupSpecs"]))
    assert [selects(policy["spec"]["podSelector"], pod) for pod in (head, worker)] == [False, True]  # KubeRay must reach the head
    (rule,) = policy["spec"]["ingress"]
    (peer,) = rule["from"]
    assert [selects(peer["podSelector"], pod) for pod in (head, worker, {})] == [True, True, False]


@needs_kubectl
@pytest.mark.parametrize("overlay", NAMES)
def test_kubectl_builds_an_overlay_with_pinned_images_in_its_namespace(overlay: str) -> None:
    documents = manifests(overlay)
    images = [image for document in documents for key, image in leaves(document) if key == "image"]
    assert images and all(":" in image and not image.endswith(":latest") for image in images)
    assert all(each["metadata"]["namespace"] == "aiprod" for each in documents if each["kind"] != "Namespace")


@pytest.mark.parametrize("overlay", MODELS)
def test_a_gpu_overlay_is_what_the_planner_chooses(overlay: str) -> None:
    for name, text in planned(overlay).items():
        assert read(OVERLAYS / overlay / name) == [yaml.safe_load(text)], "run `python -m testbed.instruments.gpu_overlays`"


@pytest.mark.parametrize("overlay", NAMES)
def test_rendered_files_are_current(overlay: str) -> None:
    assert list(stale_files(OVERLAYS / overlay)) == [], "run `python -m k8s.render`"


@pytest.mark.parametrize("overlay", NAMES)
def test_the_serve_config_in_the_manifest_is_the_one_beside_it(overlay: str) -> None:
    beside = (OVERLAYS / overlay / "serve_config.yaml").read_text(encoding="utf-8")
    assert serve_config(manifests(overlay)) == yaml.safe_load(beside)
    assert rayservice(manifests(overlay))["spec"]["serveConfigV2"] == beside


@pytest.mark.parametrize("overlay", NAMES)
def test_a_serve_config_is_accepted(overlay: str, tiny: dict[str, Path], tmp_path: Path) -> None:
    assert check_config(with_weights(overlay, tiny, tmp_path))["proxy_location"] == "EveryNode"
    check_service(rayservice(manifests(overlay)), warn=pytest.fail)


def test_a_typo_in_any_line_of_a_serve_config_is_found(tiny: dict[str, Path], tmp_path: Path) -> None:
    tried: set[str] = set()  # what overlays have in common is tried once
    unseen = []
    for overlay in NAMES:
        (config,) = read(with_weights(overlay, tiny, tmp_path))
        for path, wrong in with_one_wrong_key(config, tried):
            (tmp_path / "wrong.yaml").write_text(json.dumps(wrong))
            try:
                check_config(tmp_path / "wrong.yaml")
            except ConfigError:
                continue
            unseen.append(path)
    # Labels are compared with the pools', and Ray takes any key in a runtime_env.
    assert [path for path in unseen if not path.endswith(".aiprod-pool") and ".runtime_env." not in path] == []


@pytest.mark.parametrize("overlay", NAMES)
def test_a_new_haproxy_lets_requests_of_the_old_one_end(overlay: str) -> None:
    (environment,) = (each["data"] for each in of_kind(manifests(overlay), "ConfigMap") if each["metadata"]["name"] == "aiprod")
    assert int(environment["RAY_SERVE_HAPROXY_HARD_STOP_AFTER_S"]) >= serve_constants.RAY_SERVE_HAPROXY_TIMEOUT_CLIENT_S


def test_a_typo_in_pools_yaml_is_found() -> None:
    pools = read(OVERLAYS / "gpu/pools.yaml")[0]
    for path, wrong in with_one_wrong_key(pools, set()):
        if "node_selector." not in path:
            with pytest.raises(ValueError, match="validation error"):
                Pools.model_validate(wrong)


@needs_kubectl
def test_a_typo_in_a_kustomization_is_found(tmp_path: Path) -> None:
    (tmp_path / "kustomization.yaml").write_text("kind: Kustomization\nresorces: [pod.yaml]\n")
    built = subprocess.run(["kubectl", "kustomize", str(tmp_path)], capture_output=True, text=True, check=False, timeout=60)
    assert built.returncode != 0 and "resorces" in built.stderr


def with_weights(overlay: str, tiny: dict[str, Path], tmp_path: Path) -> Path:
    """The overlay's serve config, with a tiny folder wherever it names weights, which are the operator's."""
    config = yaml.safe_load((OVERLAYS / overlay / "serve_config.yaml").read_text(encoding="utf-8"))
    for application in config["applications"]:
        for args in [application["args"], *application["args"].get("families", [])]:
            if "weights" in args:
                args["weights"] = str(tiny.get(args["name"], "random"))
    (tmp_path / "serve_config.yaml").write_text(yaml.safe_dump(config))
    return tmp_path / "serve_config.yaml"


def with_one_wrong_key(document: Any, tried: set[str]) -> Iterator[tuple[str, Any]]:
    """(where, the document with that key misspelt), for places that are not in `tried`, once for what a list's items have in common."""
    for path in paths(document):
        where = "".join(f".{step}" for step in path if isinstance(step, str))
        if isinstance(path[-1], str) and where not in tried:
            tried.add(where)
            wrong = copy.deepcopy(document)
            node = wrong
            for step in path[:-1]:
                node = node[step]
            node[f"{path[-1]}s"] = node.pop(path[-1])
            yield where, wrong


def paths(node: Any, before: tuple[str | int, ...] = ()) -> Iterator[tuple[str | int, ...]]:
    items = node.items() if isinstance(node, dict) else enumerate(node) if isinstance(node, list) else ()
    for step, value in items:
        yield (*before, step)
        yield from paths(value, (*before, step))


def leaves(node: Any, key: str = "") -> Iterator[tuple[str, str]]:
    if isinstance(node, dict):
        for name, value in node.items():
            yield from leaves(value, name)
    elif isinstance(node, list):
        for value in node:
            yield from leaves(value, key)
    elif isinstance(node, str):
        yield key, node
