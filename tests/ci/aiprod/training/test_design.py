"""The networks of a new model depart from the specification only where its recipe says so."""

from dataclasses import replace
from itertools import pairwise

import pytest
import torch
import torch.nn.functional as F

from aiprod.training.estimate.networks import upsampler_layers, vae_layers
from aiprod.training.estimate.steps import forward_flops, latent_grid_of
from aiprod.training.objectives.backbones import make_tokens
from aiprod.training.objectives.prompts import CaptionNoise, context_of
from aiprod.training.pretrain.design import Design
from aiprod.training.pretrain.part_recipes import RECIPES
from aiprod.training.pretrain.recipe import ModelRecipe
from aiprod.training.pretrain.sizes import SIZES
from aiprod_components.errors import InvalidRequestError
from aiprod_components.models.aiprod_v2 import specified
from aiprod_components.models.aiprod_v2.backbone import HybridBackbone
from aiprod_components.models.aiprod_v2.builder import random_network
from aiprod_components.models.tiling import Tiling, decode_stream
from aiprod_components.values import VideoShape
from tests.support.aiprod.training.gpus import new_recipe

VIDEO = VideoShape(5, 64, 64, 24.0)


def released(recipe):
    """Return the recipe as 0.3.0 has written it."""
    later = {
        "design",
        "dimensions",
        "noise_levels",
        "full_fraction",
        "trajectories",
        "caption_noise",
        "rate_hold",
        "refinement_sigmas",
        "depth_estimator",
        "pose_estimator",
    }
    return ModelRecipe.model_validate(recipe.model_dump(exclude=later))


def share_of_input(config):
    """Return how much of the last state of a narrow, untrained backbone is its input."""
    torch.manual_seed(0)
    backbone = HybridBackbone(replace(config, latent_channels=16, width=64, heads=2))
    tokens = make_tokens(torch.randn(1, 16, 2, 4, 4), torch.ones(1, 1, 2, 4, 4), video=VIDEO)
    x, shared = backbone.begin(tokens, context_of(torch.randn(1, 8, 256), torch.ones(1, 8, dtype=torch.bool), video=VIDEO))
    last = backbone.after_first(backbone.relate(0, x, shared), shared)
    return F.cosine_similarity(x.flatten(), last.flatten(), dim=0).square().item()


def test_the_specified_depth_passes_its_input_through():
    recipe = new_recipe("specified")
    assert share_of_input(recipe.preset.backbone) > 0.99 and share_of_input(recipe.preset.sound_stream.sound) > 0.99
    assert share_of_input(released(recipe).preset.backbone) < 0.05


def test_a_released_run_keeps_its_networks_and_its_stage_2():
    size = released(new_recipe("specified")).preset
    assert (size.backbone, size.vae, size.sound_stream) == (specified.BACKBONE, specified.VAE, specified.AUDIO_STREAM)
    assert (size.model.refinement_sigmas, size.drafts.lowest) == ((0.909375, 0.725, 0.421875, 0.0), 0.7)


def test_a_released_tiny_run_keeps_its_dimensions_and_its_noise_levels():
    size = released(new_recipe("tiny")).preset
    assert (size.backbone.width, size.backbone.heads, size.backbone.convolution_blocks, size.sound_stream.video_width) == (192, 4, 1, 192)
    assert (size.sigmas.mean, size.sigmas.std, size.full_fraction, size.backbone.image_layers) == (0.8, 1.5, 0.4, False)


def test_a_released_tiny_run_distils_from_as_many_videos_as_it_would_have():
    new = new_recipe("tiny")
    assert [recipe.preset.trajectories for recipe in (new, released(new))] == [480, 96]


def test_only_new_runs_add_noise_to_captions():
    new = new_recipe("tiny")
    strengths = [[RECIPES[part](recipe, part).caption_noise for part in ("complex", "refiner")] for recipe in (new, released(new))]
    assert strengths == [[0.5, 0.5], [0, 0]]


def test_caption_noise_follows_its_seed_and_the_size_of_the_states():
    states = torch.full((2000, 2, 50), 10.0)
    added = CaptionNoise(2.0, seed=1).apply(states) - states
    assert torch.equal(CaptionNoise(2.0, seed=1).apply(states) - states, added)
    # Strengths are uniform, so their mean square is a third of the largest's. The shared noise has a quarter of the own one's variance.
    assert added.var().item() == pytest.approx(10**2 * 2**2 / 3 * 1.25, rel=0.05)
    assert torch.corrcoef(added.transpose(0, 1).flatten(1))[0, 1].item() == pytest.approx(0.25 / 1.25, abs=0.02)


def test_a_new_phase_holds_its_learning_rate_and_a_released_one_lowers_it_at_once():
    new = new_recipe("tiny", complex={"steps": 1000, "learning_rate": 1.0})
    rates = [[RECIPES["complex"](recipe, "complex").schedule.rate_at(step) for step in (514, 799, 999)] for recipe in (new, released(new))]
    assert rates[0] == pytest.approx([1.0, 0.505, 0.01]) and rates[1][0] == pytest.approx(0.505)


@pytest.mark.parametrize("name", SIZES)
def test_the_design_is_read_back_from_a_models_configs(name):
    for recipe in (new_recipe(name), new_recipe(name, design={"open_gates": False}), released(new_recipe(name))):
        assert Design.of(recipe.preset.backbone, recipe.preset.vae) == recipe.design


def test_open_gates_let_an_untrained_block_change_its_tokens():
    closed, opened = (new_recipe("tiny", design={"open_gates": each, "scaled_input": False}).preset.backbone for each in (False, True))
    assert 1 - share_of_input(opened) > 3 * (1 - share_of_input(closed))


def test_the_audio_follows_the_users_dimensions():
    size = new_recipe("small", dimensions={"width": 96, "attention_blocks": 3}).preset
    assert (size.backbone.width, size.backbone.heads, size.backbone.input_scale) == (96, 6, (3 + 6) / 4)
    assert (size.sound_stream.video_width, size.sound_stream.sound.attention_blocks) == (96, 3)


def test_a_width_that_the_heads_cannot_divide_is_refused():
    with pytest.raises(InvalidRequestError, match="width must be a multiple of 16 for 2 heads, got 100"):
        new_recipe("tiny", dimensions={"width": 100})


@pytest.mark.parametrize("name", ["small", "specified"])
def test_the_design_adds_at_most_a_twentieth_to_a_pass(name):
    recipe = new_recipe(name)
    assert 1 < forward_flops(recipe, is_half=True) / forward_flops(released(recipe), is_half=True) < 1.05


@pytest.mark.parametrize("name", ["small", "specified"])
def test_the_design_adds_at_most_a_twentieth_to_a_video(name):
    def flops(recipe):
        size, video = recipe.preset, recipe.video
        stage_1 = 2 * size.model.num_inference_steps * forward_flops(recipe, is_half=True)
        stage_2 = (len(size.model.refinement_sigmas) - 1) * forward_flops(recipe, is_half=False)
        upsampler = upsampler_layers(size.upsampler, latent_grid_of(recipe, is_half=True), number=4)
        _, decoder = vae_layers(size.vae, (video.num_frames, video.height, video.width), number=4)
        return stage_1 + upsampler.flops + stage_2 + decoder.flops

    recipe = new_recipe(name)
    format_6 = Design(skip=1.0, cross_gate=True, scaled_input=True, pixel_filter=True)
    assert 1 < flops(recipe) / flops(recipe.model_copy(update={"design": format_6})) < 1.05


@pytest.mark.parametrize("name", SIZES)
def test_stage_2_keeps_the_energy_of_normal_texture(name):
    """With the exact velocity of a normal variable, an Euler step multiplies it by a known factor."""
    size, variance = new_recipe(name).preset, 0.25
    sigmas = size.model.refinement_sigmas
    energy = (1 - sigmas[0]) ** 2 * variance + sigmas[0] ** 2
    for sigma, following in pairwise(sigmas):
        energy *= (1 + (following - sigma) * (sigma - (1 - sigma) * variance) / ((1 - sigma) ** 2 * variance + sigma**2)) ** 2
    assert energy > 0.8 * variance
    assert size.drafts.lowest < sigmas[0] < size.drafts.highest


def test_the_pixel_filter_gives_the_same_frames_in_chunks():
    vae = random_network(Design(pixel_filter=True).vae(SIZES["tiny"].vae))
    torch.manual_seed(0)
    latents = 0.3 * torch.randn(1, 64, 4, 2, 2)
    unfiltered = vae.decode(latents)
    for weight in vae.filter.parameters():
        weight.normal_(std=0.05)
    whole = vae.decode(latents)
    assert (whole - unfiltered).abs().mean() > 0.01
    torch.testing.assert_close(torch.cat(list(decode_stream(vae, latents, tiling=Tiling(8, 0, 1))), dim=2), whole)
    torch.testing.assert_close(vae.decode(latents, last=2), whole[:, :, -2:])
