"""A new model that is trained once for all tests, and its clips. Its denoiser is narrow, and its samples take few steps."""

import shutil
from dataclasses import replace
from types import SimpleNamespace

import pytest
import yaml

from aiprod.training.pretrain import sizes
from tests.support.aiprod.training.new_models import SIZE, TRAINED, write_footage
from tests.support.commands import run
from tests.support.components.models.t5 import write_mt5

NARROW = {"width": 32, "attention_blocks": 2}


def shorten_sampling(patch):
    """Give the size `tiny` fewer sampling steps, for which a run has no setting. At the usual number they take half of its time."""
    model = sizes.TINY.model.model_copy(update={"num_inference_steps": 4, "distilled_sigmas": (1.0, 0.7, 0.0)})
    patch.setitem(sizes.SIZES, "tiny", replace(sizes.TINY, model=model))


@pytest.fixture
def few_sampling_steps(monkeypatch):
    shorten_sampling(monkeypatch)


@pytest.fixture(scope="session")
def t5(tmp_path_factory):
    return write_mt5(tmp_path_factory.mktemp("mt5"))


@pytest.fixture(scope="session")
def footage(tmp_path_factory):
    return write_footage(tmp_path_factory.mktemp("footage"))


@pytest.fixture(scope="session")
def made(footage, t5, tmp_path_factory):
    """The whole road, as a user types it."""
    place = tmp_path_factory.mktemp("made")
    settings = [f"text_encoder={t5}", "threads=1", "precision=float32", "device=cpu", *(f"{part}.batch=2" for part in TRAINED)]
    settings += [f"size.{name}={value}" for name, value in SIZE.items()]
    settings += [f"dimensions.{name}={value}" for name, value in NARROW.items()]
    options = ["--new-model", "tiny", "--output", place / "model", "--folder", place / "run", "--steps", 2, "--prompt", "a shown street"]
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_CACHE_HOME", str(tmp_path_factory.mktemp("cache")))
        shorten_sampling(patch)
        result = run("train", *map(str, (footage, *options, *settings)))
    assert result.exit_code == 0, result.output
    return SimpleNamespace(model=place / "model", run=place / "run", said=result.stderr)


@pytest.fixture
def copied(made, few_sampling_steps, tmp_path):
    """A finished run that a test may change."""
    model, folder = (shutil.copytree(each, tmp_path / each.name) for each in (made.model, made.run))
    recipe = yaml.safe_load((folder / "recipe.yaml").read_text())
    (folder / "recipe.yaml").write_text(yaml.safe_dump(recipe | {"output": str(model)}))
    return SimpleNamespace(model=model, run=folder)
