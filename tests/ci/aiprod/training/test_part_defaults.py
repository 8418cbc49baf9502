"""The default steps, batches and learning rates suit a run's design, and the weights that it begins with."""

import pytest
import torch

from aiprod.training.pretrain.design import Design
from aiprod.training.pretrain.planner import first_fields
from aiprod.training.pretrain.recipe import apply_user_settings
from aiprod_components.models.aiprod_v2.backbone import HybridBackbone
from aiprod_components.models.aiprod_v2.video_vae import VideoVAE
from aiprod_components.models.checkpoint import save_model

FORMAT_6_DESIGN = Design(skip=1.0, cross_gate=True, scaled_input=True, pixel_filter=True).model_dump()


def tiny_recipe(**settings):
    settings |= {"new_model": "tiny", "data": "clips", "output": "model", "device": "cpu", "precision": "float32"}
    return apply_user_settings(first_fields(settings), settings, chosen=())


def defaults_of(recipe, *parts):
    return [(recipe.parts[part].steps, recipe.parts[part].batch, recipe.parts[part].learning_rate) for part in parts]


def write_model(size, folder):
    """Write as much of a model as planning reads."""
    torch.manual_seed(0)
    save_model(VideoVAE(size.vae), folder / "vae")
    save_model(HybridBackbone(size.backbone), folder / "denoiser")
    (folder / "text_encoder.safetensors").touch()
    size.model.write(folder)
    return str(folder)


@pytest.mark.parametrize(
    ("design", "expected"),
    [
        ({}, [(1500, 4, 4e-3), (200, 8, 5e-4)]),
        ({"vae_networks": True}, [(400, 8, 2e-3), (200, 8, 5e-4)]),
        ({"vae_networks": True, "restorer": False}, [(400, 8, 2e-3), (1500, 8, 2e-3)]),
    ],
)
def test_the_vae_and_the_upsampler_get_the_defaults_of_their_design(design, expected):
    assert defaults_of(tiny_recipe(design=design), "vae", "upsampler") == expected


@pytest.mark.parametrize(("design", "upsampler"), [({}, 5e-4), (FORMAT_6_DESIGN, 2e-3)], ids=["new", "format 6"])
def test_a_run_from_weights_has_lower_rates_than_one_from_scratch_unless_they_are_set(design, upsampler, tmp_path):
    recipe = tiny_recipe(weights=write_model(tiny_recipe(design=design).preset, tmp_path), compound={"learning_rate": 0.1})
    rates = [recipe.parts[part].learning_rate for part in ("vae", "simple", "compound", "complex", "upsampler")]
    assert rates == [2e-3, 2e-3, 0.1, 1e-3, upsampler]


@pytest.mark.parametrize(
    ("design", "expected"),
    [({}, [(3000, 8, 1e-2), (600, 8, 1e-2)]), *(({"image_layers": no}, [(1500, 8, 2e-3), (1500, 8, 2e-3)]) for no in (False, "false"))],
)
def test_the_cameras_get_the_defaults_of_their_design(design, expected):
    recipe = tiny_recipe(design=design, cameras={"at_once": 8})
    assert defaults_of(recipe, "camera_dolly_in", "camera_jib_up") == expected
    assert recipe.preset.steps["camera_dolly_in"] == expected[0][0]  # which `time` scales
