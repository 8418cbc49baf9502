"""A model from `aiprod train --new-model` goes through `aiprod k8s init`, and serves its five pipelines."""

import subprocess
from pathlib import Path

import pytest

from tests.support.aiprod.training.new_models import SIZE, TRAINED, write_footage
from tests.support.commands import run
from tests.support.components.models.t5 import write_mt5
from tests.support.kuberay.clients import PIPELINES, make_videos_of
from tests.support.kuberay.node import add_storage_class, create
from tests.support.kuberay.site import IMAGE, SMALL_PODS

pytestmark = [pytest.mark.kuberay, pytest.mark.timeout(3600)]

MODELS = Path("/models")


@pytest.fixture
def models(site):
    """The folder that pods mount, at the same path. Only the node's namespaces see its content."""
    is_new = not MODELS.exists()
    MODELS.mkdir(exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=755", "models", MODELS], check=True)
    volume = {"accessModes": ["ReadOnlyMany"], "capacity": {"storage": "1Ti"}, "hostPath": {"path": str(MODELS)}}
    add_storage_class("standard", volumes=3, is_default=True)
    create("v1", "PersistentVolume", "models", spec={"storageClassName": "standard", **volume})
    yield MODELS
    subprocess.run(["umount", "--lazy", MODELS], check=True)
    if is_new:
        MODELS.rmdir()


def test_a_new_model_serves_its_five_pipelines(site, models, tmp_path_factory):
    t5, footage = write_mt5(tmp_path_factory.mktemp("mt5")), write_footage(tmp_path_factory.mktemp("footage"))
    settings = [f"text_encoder={t5}", "threads=1", "precision=float32", "device=cpu", *(f"{part}.batch=2" for part in TRAINED)]
    settings += [f"size.{name}={value}" for name, value in SIZE.items()]
    options = ["--new-model", "tiny", "--output", models / "own", "--folder", tmp_path_factory.mktemp("run") / "run", "--steps", 2]
    trained = run("train", *map(str, (footage, *options, *settings)))
    assert trained.exit_code == 0, trained.output

    variables = [f"--env={name}={value}" for name, value in SMALL_PODS.items()]
    site.succeed("init", models / "own", "--gpus", "H100:3", "--image", IMAGE, "--trial-stores", *variables, "--force", "-o", site.overlay)
    site.succeed("secret", site.overlay)
    site.serve()
    make_videos_of(site, PIPELINES)
