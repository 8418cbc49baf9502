"""The restorer adds to the linear code what it has left out, and the upsampler keeps that."""

import random
from dataclasses import replace

import pytest
import torch
import torch.nn.functional as F

from aiprod.training.objectives.base import Workspace
from aiprod.training.objectives.upsampler import UpsamplerObjective
from aiprod.training.objectives.vae import augment, seam_error
from aiprod.training.pretrain.part_recipes import RECIPES
from aiprod_components.errors import InvalidRequestError
from aiprod_components.models.aiprod_v2.builder import random_network
from aiprod_components.models.aiprod_v2.upsampler import LatentUpsampler
from aiprod_components.models.checkpoint import save_model
from aiprod_components.models.tiling import Tiling, decode_stream, encode_stream
from tests.support.aiprod.training.gpus import new_recipe


def restoring_vae(*, networks=False):
    """Return a VAE whose code is orthogonal, as a fitted one is, and whose restorer changes the frames."""
    vae = random_network(replace(new_recipe("tiny").preset.vae, networks=networks))
    torch.manual_seed(0)
    vae.linear.basis.copy_(torch.linalg.qr(vae.linear.basis).Q * torch.linspace(0.5, 2, 64))
    vae.restorer.leave.weight.normal_(std=0.2)
    vae.mean.normal_(std=0.1)
    vae.std.fill_(0.7)
    return vae


def test_restored_frames_have_the_latents_of_the_frames_before():
    vae = restoring_vae()
    frames = torch.rand(1, 3, 8, 32, 48) - 0.5
    restored = vae.restorer(frames, vae.linear)
    assert (restored - frames).abs().mean() > 0.01
    torch.testing.assert_close(*(vae.linear.encode(each, is_first=False) for each in (restored, frames)), atol=1e-4, rtol=0)


def test_the_detail_does_not_depend_on_the_brightness():
    vae = restoring_vae()
    frames = torch.rand(1, 3, 4, 32, 32) - 0.5
    torch.testing.assert_close(vae.restorer(frames + 0.3, vae.linear), vae.restorer(frames, vae.linear) + 0.3, atol=1e-4, rtol=0)


@pytest.mark.parametrize("networks", [False, True])
def test_chunks_give_the_frames_and_the_latents_of_the_whole(networks):
    vae, chunks = restoring_vae(networks=networks), Tiling(8, 0, 1)
    latents = 0.3 * torch.randn(1, 64, 3, 2, 2)
    whole = vae.decode(latents)
    assert whole.shape == (1, 3, 9, 32, 32)
    torch.testing.assert_close(torch.cat(list(decode_stream(vae, latents, tiling=chunks)), dim=2), whole)
    torch.testing.assert_close(vae.decode(latents, last=2), whole[:, :, -2:])
    torch.testing.assert_close(torch.cat(list(encode_stream(vae, whole, tiling=chunks)), dim=2), vae.encode(whole))


@pytest.mark.parametrize("networks", [False, True])
def test_an_untrained_upsampler_enlarges_the_restored_frames(networks, tmp_path):
    vae = restoring_vae(networks=networks)
    save_model(vae, tmp_path / "vae")
    recipe = new_recipe("tiny", device="cpu", design={"vae_networks": networks})
    objective = UpsamplerObjective(RECIPES["upsampler"](recipe, "upsampler"), Workspace("aiprod", tmp_path, tmp_path), source=None)
    latents = 0.3 * torch.randn(1, 64, 3, 2, 3)
    with torch.no_grad():
        objective.prepare()
        larger = F.interpolate(vae.decode(latents)[0], scale_factor=2, mode="bicubic", antialias=True)[None]
        torch.testing.assert_close(objective.model(latents), vae.encode(larger), atol=0.02, rtol=0)
    assert not any(weight.requires_grad for weight in objective.model.vae.parameters())


def test_an_upsampler_that_is_trained_further_gets_the_latest_restorer(tmp_path):
    vae = restoring_vae()
    recipe = RECIPES["upsampler"](new_recipe("tiny", device="cpu"), "upsampler")
    save_model(vae, tmp_path / "vae")
    save_model(LatentUpsampler(recipe.model), tmp_path / "upsampler")
    objective = UpsamplerObjective(
        recipe.model_copy(update={"start_from": "upsampler"}), Workspace("aiprod", tmp_path, tmp_path), source=None
    )
    objective.prepare()
    assert torch.equal(objective.model.vae.restorer.leave.weight, vae.restorer.leave.weight)


def test_a_step_between_blocks_is_a_seam_and_one_inside_a_block_is_none():
    ramp = torch.linspace(0, 1, 32).expand(1, 3, 1, 16, 32)
    between, inside = (ramp + 0.5 * (torch.arange(32) >= column) for column in (16, 8))
    errors = [seam_error(frames).item() for frames in (ramp, inside, between, between.transpose(3, 4))]
    assert errors == pytest.approx([0, 0, 0.25, 0.25], abs=1e-6)


def test_blocks_that_do_not_fit_are_decoded_with_gentle_slopes_between_them():
    vae = restoring_vae()
    vae.restorer.leave.weight.zero_()
    vae.restorer.leave.bias.zero_()
    vae.linear.centre.zero_()
    vae.linear.synthesis.zero_()[4 * 64] = 1  # a block's first channel is its brightness
    latents = torch.zeros(1, 64, 1, 3, 3)
    latents[0, 0, 0, 1, 1] = 0.5
    frame = vae.decode(latents)[0, 0, 0]
    step = frame[24, 24] - frame[0, 0]
    assert step.item() == pytest.approx(0.7 * 0.5 / 2)
    for line in (frame[24], frame[:, 24]):
        assert (line[:24].diff() >= 0).all() and line.diff().abs().max() < step / 2
        torch.testing.assert_close(line, line.flip(0))


def test_augmenting_gives_eight_forms_of_a_clip_and_blurs_a_quarter():
    clip = torch.rand(3, 2, 8, 8, generator=torch.Generator().manual_seed(0))
    clips = augment(clip.expand(400, -1, -1, -1, -1), random.Random(0))
    sharp = [tuple(each.flatten().tolist()) for each in clips if each.std() > clip.std() / 2]
    assert len(sharp) == pytest.approx(300, abs=26)  # three standard deviations
    assert len(set(sharp)) == 8 and tuple((1 - clip.flip(1, 2)).flatten().tolist()) in sharp


def test_a_vae_without_any_layers_is_refused():
    with pytest.raises(InvalidRequestError, match="no layers to train; set either to true"):
        new_recipe("tiny", design={"restorer": False})
