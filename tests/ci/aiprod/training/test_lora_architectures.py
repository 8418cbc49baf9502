"""The LoRA trainer with each architecture that it trains: its loss, and its agreement with the served denoiser."""

from dataclasses import replace
from functools import cache

import pytest
import torch
from torch.testing import assert_close

from aiprod.training.data.cache import Example
from aiprod.training.finetune.flow import FlowLoss
from aiprod.training.hooks import hooks_of
from aiprod_components.architectures import ARCHITECTURES, make_family
from aiprod_components.calls import Denoise, Guidance, Guide, Pin, Sampling
from aiprod_components.families.training import Placement
from aiprod_components.local import LocalStages
from aiprod_components.tensors import Latents, PromptEmbeds
from aiprod_components.values import VideoShape
from testbed.models import tiny_aiprod, tiny_ltx2
from tests.support.aiprod.training.known_clips import CPU, as_tokens, noise
from tests.support.aiprod.training.oracles import cached, true_velocity, tuning_recipe, velocity_of
from tests.support.components.architectures.ltx2.fixtures import _no_previews
from tests.support.tiny_models import make_folder, write_model

__all__ = ["_no_previews"]

VIDEO = VideoShape(num_frames=9, height=64, width=128, frame_rate=12.0)
TIMESTEPS = 1000
# Architecture -> the name of a model, and what writes its folder.
MODELS = {
    "aiprod": ("aiprod", lambda folder: tiny_aiprod.write_model(folder, networks=("vae", "text_encoder", "denoiser"))),
    "ltx2": ("ltx2", lambda folder: make_folder(folder, "2.3")),
    "diffusers": ("wan", lambda folder: write_model("wan-2.2-5b", folder)),
}


def aiprod_oracle(clean, audio, error):
    return lambda tokens, context: velocity_of(tokens, as_tokens(clean)) + error


def ltx2_oracle(clean, audio, error):
    """Misses the audio by twice the error."""

    def forward(*, hidden_states, timestep, audio_hidden_states, audio_timestep, isolate_modalities, **_):
        assert isolate_modalities == (audio is None)
        of_video = true_velocity(hidden_states, timestep[..., None] / TIMESTEPS, as_tokens(clean)) + error
        if audio is None:
            return of_video, audio_hidden_states
        return of_video, true_velocity(audio_hidden_states, audio_timestep[:, None, None] / TIMESTEPS, audio) + 2 * error

    return forward


def wan_oracle(clean, audio, error):
    latents = torch.pixel_shuffle(clean.transpose(1, 2), 2).transpose(1, 2)  # a token has 2 x 2 of them

    def forward(*, hidden_states, timestep, **_):
        levels = timestep.view(-1, 1, *clean.shape[2:]).repeat_interleave(2, dim=3).repeat_interleave(2, dim=4) / TIMESTEPS
        return (true_velocity(hidden_states, levels, latents) + error,)

    return forward


ORACLES = {"aiprod": aiprod_oracle, "ltx2": ltx2_oracle, "diffusers": wan_oracle}


@pytest.fixture(scope="module")
def family_of(tmp_path_factory):
    @cache
    def family(architecture):
        name, write_folder = MODELS[architecture]
        return make_family(name, weights=str(write_folder(tmp_path_factory.mktemp(name))), precision="float32")

    return family


def prompt_for(architecture):
    width = tiny_ltx2.WIDTH if architecture == "ltx2" else tiny_aiprod.TEXT_WIDTH
    mask = torch.tensor([[True, True, False]])
    return {"embeds": noise(1, 3, width, seed=0), "mask": mask, "audio_embeds": noise(1, 3, tiny_ltx2.AUDIO_WIDTH, seed=1)}


def test_every_architecture_that_trains_is_checked():
    assert set(MODELS) == set(ORACLES) == {name for name, each in ARCHITECTURES.items() if each.training}


@pytest.mark.parametrize(("architecture", "has_audio"), [*((name, False) for name in MODELS), ("ltx2", True)])
def test_the_loss_is_the_squared_error_of_the_networks_own_answer(architecture, has_audio, family_of, tmp_path):
    family = family_of(architecture)
    clean = noise(1, *family.grid.shape_of(VIDEO), seed=2)
    audio = noise(1, family.grid.audio_tokens_of(VIDEO), family.grid.channels, seed=3) if has_audio else None
    heard = cached(tmp_path, latents=audio) if has_audio else None
    example = Example("clip", "a ball", VIDEO, cached(tmp_path, latents=clean), audio=heard)
    network = hooks_of(family).network(family, Placement(CPU))
    recipe = tuning_recipe(family, batch=8, given={"first_frame": 0.5})
    flow = FlowLoss(recipe, family, network, [example] * 8, {"a ball": cached(tmp_path, **prompt_for(architecture))})
    for error in (0.0, 0.5):
        network.module.forward = ORACLES[architecture](clean, audio, error)
        assert flow.loss(0).value.item() == pytest.approx(error**2 + has_audio * (2 * error) ** 2, abs=1e-5)


@pytest.mark.parametrize("architecture", ["aiprod", "ltx2"])  # Wan is compared with its pipeline in test_training_inputs.py
@pytest.mark.parametrize("downscale", [None, 2])
@torch.no_grad()
def test_training_predicts_the_served_step_with_a_first_frame_and_a_reference(architecture, downscale, family_of):
    family = family_of(architecture)
    shape = family.grid.shape_of(VIDEO)
    prompt = PromptEmbeds(**prompt_for(architecture))
    pin = Pin(Latents(noise(1, *shape, seed=2)[:, :, :1]), frame=0, strength=1.0)
    reference, guides = None, ()
    if downscale:
        small = replace(VIDEO, height=VIDEO.height // downscale, width=VIDEO.width // downscale)
        reference = noise(1, *family.grid.shape_of(small), seed=3)
        guides = (Guide(Latents(reference), small, frame=0, strength=1.0),)
    stage = LocalStages(family, device=CPU)["denoiser"]
    before = stage.start(Denoise(prompt, VIDEO, Sampling((0.75, 0.25, 0.0), Guidance(), seed=0), (pin,), guides))
    (after,) = stage.step([before])

    noisy = stage.finish(before).video
    levels = torch.full_like(noisy[:, :1], 0.75)
    levels[:, :, 0] = 0
    audio = before.audio_stream.x if family.makes_audio else None
    network = hooks_of(family).network(family, Placement(CPU))
    velocity = network.predict(noisy, levels=levels, prompts=[prompt], video=VIDEO, reference=reference, noisy_audio=audio)

    moved = as_tokens(noisy - stage.finish(after).video)
    if audio is not None:
        moved = torch.cat([moved, audio - after.audio_stream.x], dim=1)
    given = shape[2] * shape[3]
    assert_close(0.5 * velocity[:, given:], moved[:, given:], rtol=1e-4, atol=1e-4)  # float32, summed in another order
