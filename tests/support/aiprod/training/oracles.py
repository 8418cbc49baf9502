"""Objectives whose network is a stand-in that knows the right answer, and misses it by `error`.

Each oracle derives its answer from what it is asked and from the definition of the objective. In
rectified flow x = (1 - sigma) data + sigma noise, so the velocity noise - data is (x - data) / sigma.
"""

import math
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from tempfile import mkdtemp
from types import SimpleNamespace

import numpy as np
import torch
import torch.nn.functional as F
from safetensors.torch import save_file

from aiprod.training.data.cache import Example
from aiprod.training.finetune.flow import FlowLoss
from aiprod.training.finetune.planner import make_recipe
from aiprod.training.objectives.sources import Pair
from aiprod_components.architectures import make_family
from aiprod_components.models.aiprod_v2.video_vae import Posterior
from testbed.models.tiny_aiprod import CHANNELS, MODEL
from tests.support.aiprod.training import known_clips as known
from tests.support.aiprod.training.known_clips import CLIPS, HALVED, LATENTS, VIDEO, Always, as_tokens, noise

NONSENSE = 100.0  # the answer where none may count
PIXELS = (255 * noise(2, 9, 32, 64, 3, seed=104).sigmoid()).byte()


def true_velocity(noisy, levels, clean):
    return torch.where(levels > 0, (noisy - clean) / levels, NONSENSE)


def implied_noise(noisy, levels, clean):
    """Return the noise in the tokens that have some."""
    return (clean + true_velocity(noisy, levels, clean))[levels.expand_as(noisy) > 0]


def is_standard_normal(numbers):
    """Compare mean and deviation, within four standard errors."""
    bound = 4 / math.sqrt(numbers.numel())
    return abs(numbers.mean()) < bound and abs(numbers.std() - 1) < bound


def answer_with(network, method, answer):
    """Replace a method of a network. `network.asked` gets the arguments of each call."""
    network.asked = []

    def stand_in(*arguments, **named):
        network.asked.append(arguments)
        return answer(*arguments, **named)

    setattr(network, method, stand_in)


def velocity_of(tokens, clean):
    count = clean.shape[1]  # guides follow
    return true_velocity(tokens.values[:, :count], tokens.sigmas[:, :count, None], clean)


def teach_backbone(objective, error):
    clean = objective.source.batch.latents
    missed = as_tokens(error + torch.zeros_like(clean))
    answer_with(objective.model, "forward", lambda tokens, context: velocity_of(tokens, as_tokens(clean)) + missed)
    return objective


def flow(folder, error=0.0, clips=CLIPS, **fields):
    return teach_backbone(known.flow(folder, clips, **fields), error)


def distillation(folder, error=0.0):
    """The teacher's velocity is sigma x + 1, and sigma x + 3 with a caption. So its paths are curved."""
    clips = replace(CLIPS, copies=8)
    objective = known.distillation(folder, clips, kept=Path(mkdtemp(dir=folder)), pinned_share=0.5, pace=3)

    def pull(context):
        return 3.0 if context.mask.sum(dim=1).min() > 1 else 1.0

    def student(tokens, context):
        guided = 1 + MODEL.guidance_scale * (pull(context) - 1)
        velocity = torch.full_like(tokens.values, NONSENSE)
        for start, end in pairwise(MODEL.distilled_sigmas):
            x = tokens.values
            step = (end - start) / 3
            for done in range(3):
                x = x + step * ((start + done * step) * x + guided)
            velocity = torch.where(tokens.sigmas[..., None] == start, (x - tokens.values) / (end - start), velocity)
        return velocity + error

    answer_with(objective.model, "forward", lambda tokens, context: tokens.sigmas[..., None] * tokens.values + pull(context))
    objective.model = torch.nn.Module()
    answer_with(objective.model, "forward", student)
    return objective


def heard_by(objective):
    """Return the audio latents of an objective's clips as tokens."""
    latents = objective.vae.encode(objective.vae.spectrogram(known.tones()))
    return as_tokens(latents).repeat(objective.source.batch.copies, 1, 1)


def sound_stream(folder, error=0.0, clips=CLIPS):
    objective = known.sound_stream(folder, clips)
    clean = heard_by(objective)
    answer_with(objective.model, "follow", lambda seen, video, audio, *_, **__: velocity_of(audio, clean) + error)
    return objective


def listening(folder, error=0.0):
    def answer(backbone, video, audio, context):
        return SimpleNamespace(video=velocity_of(video, as_tokens(LATENTS)) + error)

    objective = known.sound_stream(folder, listening=True)
    answer_with(objective.model, "forward", answer)
    return objective


def audio_vae(folder, error=0.0, *, mean=0.0, deviation=1.0, **fields):
    objective = known.audio_vae(folder, **fields)
    ones = torch.ones(2, CHANNELS, 14)
    objective.model.posterior = lambda spectrogram: (mean * ones, math.log(deviation**2) * ones)
    answer_with(objective.model, "reconstruct", lambda latents: objective.model.spectrogram(known.tones()) + error)
    return objective


def vocoder(folder, error=0.0):
    """The answer is the logarithm of the short-time spectrum, down to -9."""
    objective = known.vocoder(folder)
    objective.source = Always(known.tones() + 0.01 * noise(*known.tones().shape, seed=105))
    objective.source.batch[..., :3000] = 0
    window, hop = objective.recipe.model.window, objective.recipe.model.hop
    mirrored = F.pad(objective.source.batch.flatten(0, 1), (window // 2, window // 2), mode="reflect")
    spectrum = np.fft.rfft(mirrored.unfold(1, window, hop).numpy() * np.hanning(window + 1)[:-1])
    wanted = torch.tensor(np.abs(spectrum)).log().clamp(min=-9).float().mT
    answer_with(objective.model, "magnitudes", lambda spectrogram: wanted + error)
    return objective


def vae(folder, error=0.0, *, mean=0.0, deviation=1.0, **fields):
    model = replace(known.CONFIGS["vae"], linear_code=False)
    objective = known.vae(folder, PIXELS, model=model, mse_weight=2.0, l1_weight=0.1, **fields)
    ones = torch.ones_like(LATENTS)
    objective.model.posterior = lambda frames: Posterior(mean * ones, math.log(deviation**2) * ones)
    answer_with(objective.model.decoder, "forward", lambda *_, **__: PIXELS.movedim(-1, 1) / 255 + error)
    return objective


def upsampler(folder, error=0.0):
    objective = known.upsampler(folder, Pair(HALVED, LATENTS))
    answer_with(objective.model, "forward", lambda low: LATENTS + error)
    return objective


def tiny_decoder(folder, error=0.0):
    objective = known.tiny_decoder(folder, PIXELS)
    answer_with(objective.model, "forward", lambda latents: objective.vae.decode(latents) + error)
    return objective


def preview(folder, error=0.0):
    """The VAE is the stand-in: the third frame of each four is linear in its latents. Held-out ones are off."""
    objective = known.preview(folder, Always(PIXELS[:1], unseen=PIXELS[:1, :5]))

    def decode(latents):
        is_held_out = latents.shape[2] == 2
        shown = F.interpolate(0.5 + 0.1 * latents[:, :3], scale_factor=(1, 16, 16)) + error * is_held_out
        frames = torch.full((1, 3, 4 * shown.shape[2] - 3, *shown.shape[3:]), NONSENSE)
        frames[:, :, 0] = shown[:, :, 0]
        frames[:, :, 3::4] = shown[:, :, 1:]
        return frames

    objective.vae.encode = lambda frames: noise(1, CHANNELS, frames.shape[2] // 4 + 1, 6, 6, seed=frames.shape[2])
    objective.vae.decode = decode
    return objective


def cached(folder, **tensors):
    file = Path(mkdtemp(dir=folder)) / "cached.safetensors"
    save_file({name: tensor.contiguous() for name, tensor in tensors.items()}, file)
    return file


def tuning_recipe(family, **user_settings):
    usual = {"data": "clips", "device": "cpu", "precision": "float32", "steps": 8, "batch": 2, "caption_dropout": 0}
    return make_recipe(usual | user_settings, family)


def tuning(folder, error=0.0, *, clean=LATENTS[:1], mask=None, asked=None, audio_error=None, **user_settings):
    """The LoRA trainer's objective on copies of a clip. The list `asked` gets the noisy latents and their levels.

    With `audio_error`, the clip has audio.
    """

    def predict(noisy, *, levels, noisy_audio, **_):
        if asked is not None:
            asked.append((noisy, levels))
        of_video = as_tokens(true_velocity(noisy, levels, clean) + error)
        if noisy_audio is None:
            return of_video
        return torch.cat([of_video, true_velocity(noisy_audio, levels[:, :, -1, :1, 0], audio) + audio_error], dim=1)

    family = make_family("aiprod", weights=str(folder))
    audio = noise(1, family.grid.audio_tokens_of(VIDEO), CHANNELS, seed=106)
    heard = None if audio_error is None else cached(folder, latents=audio)
    recipe = tuning_recipe(family, **user_settings)
    weights = None if mask is None else cached(folder, weights=mask)
    example = Example("clip", "a ball", VIDEO, cached(folder, latents=clean), mask=weights, audio=heard)
    prompts = {"a ball": cached(folder, embeds=torch.ones(1, 1, 1), mask=torch.ones(1, 1, dtype=torch.bool))}
    return FlowLoss(recipe, family, SimpleNamespace(predict=predict), [example] * recipe.batch, prompts)
