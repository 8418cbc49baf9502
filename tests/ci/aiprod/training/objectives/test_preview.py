"""Fitting the preview finds the linear map, and writes weights that load."""

import shutil
from pathlib import Path
from typing import Any

import pytest
import torch
import yaml

from aiprod.training.miniature.objectives.pixels import RenderedPreviewRecipe, preview_objective
from aiprod.training.objectives.preview import PreviewObjective
from aiprod_components.architectures import make_family
from aiprod_components.devices.cores import usable_cores
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.models.preview import LatentPreview
from tests.support.fresh import run_fresh

RECIPE = Path(__file__).parents[5] / "aiprod/training/recipes/preview.yaml"


def objective_of(folder: Path, **fields: Any) -> PreviewObjective:
    for suffix in ("json", "safetensors"):
        shutil.copy(SHIPPED_WEIGHTS / f"vae.{suffix}", folder)
    return preview_objective(
        RenderedPreviewRecipe.model_validate({**yaml.safe_load(RECIPE.read_text()), "threads": 1, **fields}), output=folder
    )


def test_the_fit_finds_the_linear_map_behind_the_images(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    objective = objective_of(tmp_path, clips=[{"size": 64, "num_frames": 9, "count": 60}], ridge=1e-9)
    torch.manual_seed(0)
    maker = LatentPreview(objective.recipe.model).requires_grad_(False)

    def seen(frames: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
        latents = torch.randn(1, 64, 3, 4, 4)
        return latents, maker(latents)

    monkeypatch.setattr(objective, "_seen", seen)
    objective.train(tmp_path)
    torch.testing.assert_close(objective.model.corners.weight, maker.corners.weight, rtol=0, atol=1e-4)
    torch.testing.assert_close(objective.model.corners.bias, maker.corners.bias, rtol=0, atol=1e-4)


def test_the_recipe_writes_a_preview_that_the_family_loads(tmp_path: Path):
    objective = objective_of(tmp_path, clips=[{"size": 32, "num_frames": 9, "count": 2}])
    assert not make_family("miniature", weights=str(tmp_path)).has("preview")
    objective.train(tmp_path)
    family = make_family("miniature", weights=str(tmp_path))
    assert family.has("preview")
    assert family.load("preview")(torch.zeros(1, 64, 3, 2, 2)).shape == (1, 3, 3, 16, 16)
    assert (tmp_path / "preview.safetensors").stat().st_size < 200_000


def test_the_fit_ends_with_all_cores(tmp_path: Path) -> None:
    """MKL can hang with several threads, which the tests' own process never has."""
    objective_of(tmp_path)  # puts the VAE there
    script = "import aiprod.training.miniature.__main__"
    places = ("--output", tmp_path, "--folder", tmp_path / "run")
    run_fresh(script, RECIPE, *places, f"threads={usable_cores()}", "clips=[{size: 32, num_frames: 9, count: 2}]")
    assert (tmp_path / "preview.safetensors").is_file()
