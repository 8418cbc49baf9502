"""Train the audio VAE and the vocoder on the sounds of rendered scenes."""

import math
import random
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Literal

import torch
import torch.nn.functional as F
from jaxtyping import Float
from pydantic import Field, PositiveInt
from torch import Tensor

from aiprod_components.lab.dataset import draw_seeds, scenes_of
from aiprod_components.lab.objective import BaseRecipe, Objective
from aiprod_components.lab.world.scenes import Scene, SceneMix
from aiprod_components.lab.world.sound import render_sound
from aiprod_components.media.mel import log_mel, mel_filters
from aiprod_components.models.audio_vae import AudioVAE
from aiprod_components.models.checkpoint import load_model
from aiprod_components.models.configs import AudioVAEConfig, VocoderConfig
from aiprod_components.models.vocoder import FAINTEST, Vocoder
from aiprod_components.training.tuning.loop import step_rng
from aiprod_components.written_values import Strict

SOUNDING = ("bounces", "moves left", "moves right", "moves up", "moves down")
QUIETEST = 0.25  # of a sound's own level, so that uploads of any level are encoded


class Sounds(Strict):
    """Sounds of `latents` audio latents each.

    A share of `sounding` has a motion that is heard. A share of `foreign` is not of the miniature's world: people upload those.
    """

    batch: PositiveInt
    latents: PositiveInt
    sounding: float = Field(ge=0, le=1)
    foreign: float = Field(default=0.0, ge=0, le=1)
    mix: SceneMix = SceneMix()


class AudioVAERecipe(BaseRecipe):
    component: Literal["audio_vae"]
    model: AudioVAEConfig
    sounds: Sounds
    start_from: Literal["audio_vae"] | None = None
    kept: float = Field(default=0.0, ge=0)  # weight of how far latents move from those that other networks were trained on
    kl_weight: float
    statistics_batches: PositiveInt = 16


class VocoderRecipe(BaseRecipe):
    component: Literal["vocoder"]
    model: VocoderConfig
    sounds: Sounds
    compression: PositiveInt
    blur: float  # standard deviation of noise on the spectrogram, since generated ones are imperfect


def render_sounds(scenes: list[Scene], *, seconds: float, rate: int) -> Float[Tensor, "B 2 N"]:
    return torch.stack([render_sound(scene, num_samples=round(seconds * rate), sample_rate=rate) for scene in scenes])


def draw_sounds(sounds: Sounds, *, seed: int, step: int, seconds: float, rate: int) -> Float[Tensor, "B 2 N"]:
    """Render the sounds of a step, each at a level of its own."""
    rng = step_rng(seed, step)
    heard = replace(sounds.mix, motions=SOUNDING)
    mixes = [heard if rng.random() < sounds.sounding else sounds.mix for _ in range(sounds.batch)]
    scenes = [scenes_of([drawn], mix=mix)[0] for drawn, mix in zip(draw_seeds(rng, sounds.batch), mixes, strict=True)]
    levels = torch.tensor([rng.uniform(QUIETEST, 1) for _ in scenes])
    rendered = render_sounds(scenes, seconds=seconds, rate=rate) * levels[:, None, None]
    for row in range(round(sounds.foreign * sounds.batch)):
        rendered[row] = foreign_sound(rng, seconds=seconds, rate=rate)
    return rendered


def foreign_sound(rng: random.Random, *, seconds: float, rate: int, hits: Sequence[float] | None = None) -> Float[Tensor, "2 N"]:
    """Make a sound of hits and held tones over noise, each of random colour, level and side.

    `hits` are their times in seconds, and then there are no tones (None: at any time).
    """
    t = torch.arange(round(seconds * rate)) / rate
    noise = torch.randn(2, len(t), generator=torch.Generator().manual_seed(rng.getrandbits(62)))
    sound = noise * 10 ** rng.uniform(-5, -1.5)
    for time in [rng.uniform(0, seconds) for _ in range(rng.randint(0, 5))] if hits is None else hits:
        since, decay = t - time, 10 ** rng.uniform(-2.3, -0.8)
        ring = torch.cos(2 * math.pi * 10 ** rng.uniform(1.9, 3.6) * since) if rng.random() < 0.6 else noise[0] / 2
        sound = sound + _side(rng) * 10 ** rng.uniform(-1.5, -0.1) * ring * torch.exp(-since.clamp(min=0) / decay) * (since >= 0)
    for _ in range(rng.randint(0, 2) if hits is None else 0):
        pitch = 10 ** (rng.uniform(1.9, 3.4) + rng.uniform(-0.1, 0.1) * t)
        sound = sound + _side(rng) * 10 ** rng.uniform(-2, -0.6) * torch.sin(2 * math.pi * torch.cumsum(pitch, dim=0) / rate)
    return sound.clamp(-1, 1)


def _side(rng: random.Random) -> Float[Tensor, "2 1"]:
    turn = rng.uniform(0, math.pi / 2)
    return torch.tensor([[math.cos(turn)], [math.sin(turn)]])


class AudioVAEObjective(Objective[AudioVAERecipe, AudioVAE]):
    def __init__(self, recipe: AudioVAERecipe, *, output: Path) -> None:
        super().__init__(recipe, output=output)
        self.model = AudioVAE(recipe.model)
        self.known = None
        if recipe.start_from is not None:
            self.known = load_model(AudioVAE, AudioVAEConfig, output / recipe.start_from).to(recipe.device)
            self.model.load_state_dict(self.known.state_dict())

    def loss(self, step: int) -> dict[str, Tensor]:
        spectrogram = self._batch(step)
        mu, logvar = self.model.posterior(spectrogram)
        noise = torch.randn(mu.shape, generator=torch.Generator().manual_seed(step)).to(mu.device)
        again = self.model.reconstruct(mu + noise * torch.exp(0.5 * logvar))
        l1, mse = F.l1_loss(again, spectrogram), F.mse_loss(again, spectrogram)
        kl = -0.5 * torch.mean(1 + logvar - mu.square() - logvar.exp())
        loss = l1 + mse + self.recipe.kl_weight * kl
        if self.known is None:
            return {"loss": loss, "l1": l1, "mse": mse, "kl": kl}
        own = slice(round(self.recipe.sounds.foreign * len(mu)), None)  # foreign sounds come first
        with torch.no_grad():
            wanted = self.known.posterior(spectrogram[own])[0]
        moved = ((mu[own] - wanted) / self.known.std[:, None]).square().mean()
        return {"loss": loss + self.recipe.kept * moved, "l1": l1, "mse": mse, "kl": kl, "moved": moved}

    def finish(self) -> None:
        """Store the statistics of the latents in the weights, then write them."""
        if self.known is None:
            steps = self.recipe.schedule.steps
            latents = torch.cat([self.model.posterior(self._batch(steps + k))[0] for k in range(self.recipe.statistics_batches)])
            self.model.mean.copy_(latents.mean(dim=(0, 2)))
            self.model.std.copy_(latents.std(dim=(0, 2)))
        super().finish()

    def _batch(self, step: int) -> Float[Tensor, "B 2 T bands"]:
        recipe, config = self.recipe, self.recipe.model
        seconds = recipe.sounds.latents / config.latent_rate
        sounds = draw_sounds(recipe.sounds, seed=recipe.seed, step=step, seconds=seconds, rate=config.sample_rate)
        return self.model.spectrogram(sounds).to(recipe.device)


class VocoderObjective(Objective[VocoderRecipe, Vocoder]):
    def __init__(self, recipe: VocoderRecipe, *, output: Path) -> None:
        super().__init__(recipe, output=output)
        self.model = Vocoder(recipe.model)

    def loss(self, step: int) -> dict[str, Tensor]:
        recipe, config = self.recipe, self.recipe.model
        seconds = recipe.sounds.latents * recipe.compression * config.hop / config.sample_rate
        sounds = draw_sounds(recipe.sounds, seed=recipe.seed, step=step, seconds=seconds, rate=config.sample_rate).flatten(0, 1)
        filters = mel_filters(rate=config.sample_rate, window=config.window, bands=config.bands)
        spectrogram = log_mel(sounds, window=config.window, hop=config.hop, filters=filters)
        window = torch.hann_window(config.window)
        wanted = torch.stft(sounds, config.window, config.hop, window=window, pad_mode="reflect", return_complex=True).abs()
        noise = torch.randn(spectrogram.shape, generator=torch.Generator().manual_seed(step))
        found = self.model.magnitudes((spectrogram + recipe.blur * noise).to(recipe.device))
        wanted = wanted.to(recipe.device).clamp(min=1e-7).log().clamp(min=FAINTEST)
        return {"loss": F.l1_loss(found, wanted), "linear": F.l1_loss(found.exp(), wanted.exp())}
