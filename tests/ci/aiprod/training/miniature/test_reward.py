"""The reward model learns from drafts that the judge has measured."""

import shutil
from pathlib import Path

import pytest
import torch
import yaml

from aiprod.training.miniature.dataset import render_clips
from aiprod.training.miniature.labelled_drafts import measure_frames
from aiprod.training.miniature.objectives import reward
from aiprod.training.miniature.world.scenes import SHAPES, Scene, SceneObject
from aiprod_components.architectures import make_family
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.models.reward import STATISTICS

RECIPE = Path(__file__).parents[5] / "aiprod/training/recipes/reward.yaml"


def test_the_recipe_labels_drafts_and_writes_small_weights_that_load(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reward, "DRAFTS_PER_PROMPT", 1)
    weights = Path(shutil.copytree(SHIPPED_WEIGHTS, tmp_path / "weights", ignore=shutil.ignore_patterns("reward.*")))
    record = yaml.safe_load(RECIPE.read_text())
    record |= {"cache": str(tmp_path), "drafts": 1, "validation_prompts": 1, "draft_steps": 2, "batch": 2}
    record["schedule"]["steps"] = 2
    reward.RewardObjective(reward.RewardRecipe.model_validate(record), output=weights).train(tmp_path / "run")
    trained = make_family("miniature", weights=str(weights)).load("reward")
    assert all(weight.isfinite().all() for weight in trained.parameters()) and (weights / "reward.safetensors").stat().st_size < 1e6


def test_labels_name_the_shape_and_the_frame_whose_outline_is_wrong() -> None:
    (clip,) = render_clips(
        [Scene((SceneObject("square", "red", "big", "stays still", "slowly", (0.0, 0.0)),), "navy")], num_frames=5, size=64
    )
    clip[3, :32, :32] = clip[0, 0, 0]
    _, faults = measure_frames(clip)
    assert SHAPES[faults[0, 2:].argmin()] == "square" and (faults[:, 0] > 0.15).tolist() == [False, False, False, True, False]


def test_the_verdict_finds_the_weights_behind_its_labels() -> None:
    statistics = 1 + 2 * torch.randn(200, STATISTICS, dtype=torch.float64, generator=torch.Generator().manual_seed(0))
    true = torch.linspace(-0.5, 0.5, STATISTICS, dtype=torch.float64)
    weight, bias = reward.fit_verdict(statistics, (statistics @ true + 0.3).sigmoid(), ridge=1e-9)
    assert [*weight.tolist(), bias.item()] == pytest.approx([*true.tolist(), 0.3], abs=1e-6)
