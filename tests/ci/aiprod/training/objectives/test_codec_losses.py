"""The objectives of encoders, decoders and the upsampler: posteriors, noise on inputs, and fits in closed form."""

import math
from dataclasses import replace

import pytest
import torch
import torch.nn.functional as F
from torch.testing import assert_close

from aiprod.training.objectives.least_squares import fit_linear_map, principal_components
from aiprod.training.objectives.upsampler import interpolating_map
from aiprod_components.architectures import make_family
from aiprod_components.models.aiprod_v2.linear_code import LinearCode
from aiprod_components.models.aiprod_v2.upsampler import LatentUpsampler, UpsamplerConfig
from tests.support.aiprod.training import known_clips as known
from tests.support.aiprod.training import oracles
from tests.support.aiprod.training.known_clips import distance, noise
from tests.support.aiprod.training.oracles import PIXELS, is_standard_normal


@pytest.mark.parametrize("make", [oracles.vae, oracles.audio_vae])
def test_a_vae_decodes_a_sample_of_its_posterior_and_pays_its_kl_divergence(make, tiny):
    objective = make(tiny, mean=3.0, deviation=0.5, kl_weight=0.2)
    divergence = (3.0**2 + 0.5**2 - 1) / 2 - math.log(0.5)
    losses = [objective.loss(step)["loss"].item() for step in range(2)]
    decoder = objective.model.decoder if make is oracles.vae else objective.model
    first, second = (arguments[0] for arguments in decoder.asked)
    assert losses == pytest.approx([0.2 * divergence] * 2, rel=1e-4)
    assert is_standard_normal((first - 3.0) / 0.5)
    assert not torch.equal(first, second)


def test_an_audio_vae_pays_for_moving_the_latents_of_known_audios_alone(tiny):
    moved = torch.tensor([100.0, 7.0]).view(2, 1, 1)
    objective = oracles.audio_vae(tiny, mean=moved, start_from="audio_vae", kept=0.1, kl_weight=0, new_rows=1)
    objective.initial_vae.posterior = lambda spectrogram: (torch.ones(len(spectrogram), 1, 1), None)
    objective.initial_vae.std.fill_(2.0)
    assert objective.loss(0)["loss"].item() == pytest.approx(0.1 * ((7 - 1) / 2) ** 2)


@pytest.mark.parametrize("name", ["vae", "audio_vae"])
@torch.no_grad()
def test_a_finished_vae_normalizes_each_channel_of_its_latents(name, tmp_path):
    if name == "vae":
        objective = known.vae(tmp_path, PIXELS, model=replace(known.CONFIGS["vae"], linear_code=False))
        given = PIXELS.movedim(-1, 1) / 255
    else:
        objective = known.audio_vae(tmp_path)
        given = objective.model.spectrogram(known.tones())
    objective.finish()
    latents = make_family("aiprod", weights=str(tmp_path)).load(name).encode(given)
    by_channel = latents.transpose(0, 1).flatten(start_dim=1)
    assert by_channel.mean(dim=1).abs().max() < 0.05  # the weights are written in float16
    assert (by_channel.std(dim=1) - 1).abs().max() < 0.05


@pytest.mark.parametrize("colour", [(0, 0, 0), (200, 30, 30)], ids=["black", "red"])
@torch.no_grad()
def test_a_vae_of_flat_clips_encodes_other_frames_within_the_range_of_fp16(colour, tmp_path):
    flat = torch.tensor(colour, dtype=torch.uint8).expand_as(PIXELS)
    objective = known.vae(tmp_path, flat, model=replace(known.CONFIGS["vae"], linear_code=True))
    objective.prepare()
    objective.finish()
    others = torch.cat([PIXELS, 255 - flat]).movedim(-1, 1) / 255
    latents = make_family("aiprod", weights=str(tmp_path)).load("vae").encode(others)
    assert latents.abs().max() < 2300  # the bound that follows from the lower limits of the two scales


@pytest.mark.parametrize("make", [oracles.upsampler, oracles.vocoder])
def test_inputs_get_the_recipes_noise_anew_in_each_step(make, tiny):
    objective = make(tiny)
    objective.loss(0)
    objective.loss(1)
    (first,), (second,) = objective.model.asked
    assert is_standard_normal((first - second) / objective.recipe.blur / 2**0.5)


def test_a_tiny_decoder_sees_the_vaes_latents_with_noise_up_to_the_recipes(tiny):
    objective = oracles.tiny_decoder(tiny)
    for step in range(6):
        objective.loss(step)
    clean = objective.vae.encode(PIXELS.movedim(-1, 1) / 255)
    deviations = [(latents - clean).std() / objective.recipe.noise for (latents,) in objective.model.asked]
    assert min(deviations) < 0.5 < max(deviations) < 1.1


def test_principal_components_are_the_axes_of_the_widest_spread():
    rows = 3 + noise(6000, 4, seed=0) * torch.tensor([0.1, 5.0, 0.2, 2.0])
    mean, directions, deviations = principal_components(rows.split(1000), count=2)
    assert_close(mean, rows.mean(dim=0))
    assert_close(directions.abs(), torch.eye(4)[:, [1, 3]], rtol=0, atol=0.05)
    assert deviations.tolist() == pytest.approx([5, 2], rel=0.05)


def test_a_fitted_map_is_the_ridge_regression_of_all_batches():
    given = 3 * torch.eye(3).repeat_interleave(2000, dim=0)  # orthogonal, so the ridge only shrinks the map
    true = noise(3, 2, seed=0)
    fitted = fit_linear_map(((rows, rows @ true) for rows in given.split(1000)), ridge=0.25)
    assert_close(fitted, true / 1.25, rtol=1e-3, atol=0)


@torch.no_grad()
def test_an_upsampler_begins_as_bicubic_interpolation_of_the_frames():
    code = LinearCode(12, time=1, space=2)  # its latents are the pixels of their block
    code.basis.copy_(torch.eye(12))
    code.synthesis[4 * 12 : 5 * 12] = torch.eye(12)
    network = LatentUpsampler(UpsamplerConfig(12, width=4, blocks=0, linear_map=True))
    network.linear_map.copy_(interpolating_map(code, [noise(1, 12, 4, 16, 16, seed=0)]))
    frames = noise(1, 3, 1, 32, 32, seed=1)
    enlarged = code.decode(network(code.encode(frames)))
    wanted = F.interpolate(frames[0], scale_factor=2, mode="bicubic")
    inside = (..., slice(4, -4), slice(4, -4))  # the map repeats whole blocks at the border
    assert distance(enlarged[inside], wanted[inside]) < 0.1
