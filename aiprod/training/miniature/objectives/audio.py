"""Train the audio VAE and the vocoder of the miniature, our demo model, on synthesized audio.

The miniature learns from rendered scenes of simple shapes. Some motions in these scenes, such as a bounce, make a sound.
"""

import math
import random
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import torch
from jaxtyping import Float
from pydantic import Field, PositiveInt
from torch import Tensor

from aiprod.training.miniature.dataset import draw_seeds, scenes_from_seeds
from aiprod.training.miniature.workspace import workspace_in
from aiprod.training.miniature.world.audio import render_audio
from aiprod.training.miniature.world.scenes import Scene, SceneMix
from aiprod.training.objectives.audio import AudioVAEObjective, AudioVAERecipe, VocoderObjective, VocoderRecipe
from aiprod.training.objectives.sources import Waveforms
from aiprod_components.files.written_values import Strict

AUDIBLE_MOTIONS = ("bounces", "moves left", "moves right", "moves up", "moves down")  # the motions that make a sound
MIN_GAIN = 0.25  # each scene's audio gets a random gain from this value to 1, so that the VAE learns uploads of any loudness


class AudioBatch(Strict):
    """Configures a batch of audio clips."""

    batch: PositiveInt  # clips in a batch
    latents: PositiveInt  # length of each clip, in latent frames
    sounding: float = Field(ge=0, le=1)  # fraction of the scenes that are forced to have an audible motion
    # Fraction of the clips that are random noises and tones instead of scenes. They prepare the networks for users' uploads.
    foreign: float = Field(default=0.0, ge=0, le=1)
    mix: SceneMix = SceneMix()  # which kinds of scenes are drawn

    @property
    def foreign_rows(self) -> int:
        """The number of clips in a batch that are random noises and tones."""
        return round(self.foreign * self.batch)


class RenderedAudioVAERecipe(AudioVAERecipe):
    """Adds the settings of the synthetic audio to the audio VAE's recipe."""

    sounds: AudioBatch


class RenderedVocoderRecipe(VocoderRecipe):
    """Adds the settings of the synthetic audio to the vocoder's recipe."""

    sounds: AudioBatch
    compression: PositiveInt  # spectrogram frames per latent frame


@dataclass(frozen=True)
class AudioSource:
    """Synthesizes batches of audio clips, each `seconds` long at the sample rate `rate`."""

    sounds: AudioBatch
    seconds: float
    rate: int

    def draw(self, number: int, rng: random.Random) -> Waveforms:
        """Render a batch from `rng`; the batch's `number` is not used. The first `foreign_rows` clips are random noises."""
        settings = self.sounds
        audible_mix = replace(settings.mix, motions=AUDIBLE_MOTIONS)
        mixes = [audible_mix if rng.random() < settings.sounding else settings.mix for _ in range(settings.batch)]
        scenes = [scenes_from_seeds([drawn], mix=mix)[0] for drawn, mix in zip(draw_seeds(rng, settings.batch), mixes, strict=True)]
        gains = torch.tensor([rng.uniform(MIN_GAIN, 1) for _ in scenes])
        rendered = render_waveforms(scenes, seconds=self.seconds, rate=self.rate) * gains[:, None, None]
        for row in range(settings.foreign_rows):
            rendered[row] = random_audio(rng, seconds=self.seconds, rate=self.rate)
        return rendered

    def held_out(self) -> list[Waveforms]:
        return []  # no sound is drawn twice


def audio_vae_objective(recipe: RenderedAudioVAERecipe, *, output: Path) -> AudioVAEObjective:
    source = AudioSource(recipe.sounds, recipe.sounds.latents / recipe.model.latent_rate, recipe.model.sample_rate)
    return AudioVAEObjective(recipe, workspace_in(output), source, new_rows=recipe.sounds.foreign_rows)


def vocoder_objective(recipe: RenderedVocoderRecipe, *, output: Path) -> VocoderObjective:
    seconds = recipe.sounds.latents * recipe.compression * recipe.model.hop / recipe.model.sample_rate
    return VocoderObjective(recipe, workspace_in(output), AudioSource(recipe.sounds, seconds, recipe.model.sample_rate))


def render_waveforms(scenes: list[Scene], *, seconds: float, rate: int) -> Float[Tensor, "B 2 N"]:
    return torch.stack([render_audio(scene, num_samples=round(seconds * rate), sample_rate=rate) for scene in scenes])


def random_audio(rng: random.Random, *, seconds: float, rate: int, hits: Sequence[float] | None = None) -> Float[Tensor, "2 N"]:
    """Synthesize audio of hits and held tones over noise, each of random colour, level and side.

    `hits` are their times in seconds, and then there are no tones (None: at any time).
    """
    t = torch.arange(round(seconds * rate)) / rate
    noise = torch.randn(2, len(t), generator=torch.Generator().manual_seed(rng.getrandbits(62)))
    audio = noise * 10 ** rng.uniform(-5, -1.5)
    for time in [rng.uniform(0, seconds) for _ in range(rng.randint(0, 5))] if hits is None else hits:
        since = t - time
        decay = 10 ** rng.uniform(-2.3, -0.8)
        ring = torch.cos(2 * math.pi * 10 ** rng.uniform(1.9, 3.6) * since) if rng.random() < 0.6 else noise[0] / 2
        audio = audio + _side(rng) * 10 ** rng.uniform(-1.5, -0.1) * ring * torch.exp(-since.clamp(min=0) / decay) * (since >= 0)
    for _ in range(rng.randint(0, 2) if hits is None else 0):
        pitch = 10 ** (rng.uniform(1.9, 3.4) + rng.uniform(-0.1, 0.1) * t)
        audio = audio + _side(rng) * 10 ** rng.uniform(-2, -0.6) * torch.sin(2 * math.pi * torch.cumsum(pitch, dim=0) / rate)
    return audio.clamp(-1, 1)


def _side(rng: random.Random) -> Float[Tensor, "2 1"]:
    angle = rng.uniform(0, math.pi / 2)
    return torch.tensor([[math.cos(angle)], [math.sin(angle)]])
