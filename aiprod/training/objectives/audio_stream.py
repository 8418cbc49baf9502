"""Train the audio stream, a network that denoises audio latents beside the frozen video backbone, by flow matching.

Training has two rounds. In the first round, the audio learns to match the video. This needs no gradients through the
video backbone. In the second round (`listening`), the video learns to match given audio. That round trains only the
layers by which the video attends to the audio (`model.listen`).
"""

import random
from typing import Literal, NamedTuple

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float
from pydantic import Field
from torch import Tensor

from aiprod.training.data.prefetcher import Prefetcher
from aiprod.training.objectives.backbones import (
    Latents,
    NoiseLevels,
    as_latents,
    load_backbone,
    make_tokens,
    seeded_generator,
)
from aiprod.training.objectives.base import BaseRecipe, Objective, Workspace, mean_metrics
from aiprod.training.objectives.prompts import PromptEncoder
from aiprod.training.objectives.sources import Clips, Source, Waveforms
from aiprod_components.diffusion.conditioning import add_noise
from aiprod_components.models.aiprod_v2.audio_stream import SoundStream, audio_tokens_of
from aiprod_components.models.aiprod_v2.audio_vae import AudioVAE
from aiprod_components.models.aiprod_v2.backbone import Tokens
from aiprod_components.models.aiprod_v2.recomputation import recompute_blocks
from aiprod_components.models.checkpoint import load_model
from aiprod_components.models.configs import AudioStreamConfig, AudioVAEConfig

AUDIO_DRAWS_PER_CLIP = 3  # the first round reuses each costly video pass for this many draws of the audio's noise


class AudioStreamRecipe(BaseRecipe):
    """Configures one round of the audio stream's training."""

    component: Literal["sound_stream"]
    model: AudioStreamConfig
    start_from: Literal["sound_stream"] | None  # the trained network whose weights this round starts from, if any
    listening: bool  # True for the second round
    sigmas: NoiseLevels  # the distribution of the video's noise levels
    given: float = Field(ge=0, le=1)  # first round: fraction of clips whose video is free of noise
    apart: float = Field(ge=0, le=1)  # first round: fraction of clips whose audio does not see the video


class ClipsWithAudio(NamedTuple):
    """Holds everything that one training step draws, in RAM."""

    batch: Clips
    captions: list[str]
    samples: Waveforms  # the clips' audio
    noise: Latents  # the noise to add to the video's latents
    levels: Float[Tensor, " B"]  # the video's noise level, for each clip
    audio_levels: Float[Tensor, " B"]
    generator: torch.Generator  # draws the audio's noise later


class AudioStreamObjective(Objective[AudioStreamRecipe, SoundStream]):
    """Computes the loss of the audio stream, in either round."""

    def __init__(self, recipe: AudioStreamRecipe, workspace: Workspace, source: Source[Clips], prompts: PromptEncoder) -> None:
        super().__init__(recipe, workspace)
        self.source = source
        self.prompts = prompts
        # The base class starts `prefetcher`. `_batches` is the same object, with a precise type.
        self.prefetcher = self._batches = Prefetcher(self.draw)
        self.set_model(SoundStream(recipe.model), recipe.start_from)
        self.model.requires_grad_(not recipe.listening)
        self.model.listen.requires_grad_(recipe.listening)
        self.backbone = load_backbone(workspace.weights / "denoiser").to(self.device)
        self.vae = load_model(AudioVAE, AudioVAEConfig, workspace.weights / "audio_vae").to(self.device)
        if recipe.checkpointing:
            for backbone in (self.backbone, self.model.sound):
                recompute_blocks(backbone, offloaded=recipe.offloaded)

    def draw(self, step: int) -> ClipsWithAudio:
        rng = self.rng(step)
        return self._with_noise(self.source.draw(step, rng), rng)

    def loss(self, step: int) -> dict[str, Tensor]:
        return {"loss": self._error(self._batches.take(step))}

    def held_out(self) -> dict[str, Tensor]:
        """Return the error on held-out clips, with the same noise every time."""
        batches = enumerate(self.source.held_out())
        return mean_metrics({"held_out": self.velocity_error(batch, rng=random.Random(number))} for number, batch in batches)

    def _with_noise(self, batch: Clips, rng: random.Random) -> ClipsWithAudio:
        recipe = self.recipe
        config = self.vae.config
        generator = seeded_generator(rng.getrandbits(62))
        levels = torch.sigmoid(recipe.sigmas.mean + recipe.sigmas.std * torch.randn(len(batch.latents), generator=generator))
        audio_levels = torch.zeros_like(levels) if recipe.listening else recipe.model.lagging(levels)
        if not recipe.listening:
            levels = torch.where(torch.rand(len(levels), generator=generator) < recipe.given, 0.0, levels)
        captions = batch.captions(rng)
        noise = torch.randn(batch.latents.shape, generator=generator)
        seconds = max(round(batch.video.seconds * config.latent_rate), 1) / config.latent_rate  # of whole audio latents
        samples = batch.waveforms(rng, seconds=seconds, rate=config.sample_rate)
        return ClipsWithAudio(batch, captions, samples, noise, levels, audio_levels, generator)

    def velocity_error(self, batch: Clips, *, rng: random.Random) -> Float[Tensor, ""]:
        """Return the mean squared error of the velocity that is learned: the audio's, or with `listening` the video's."""
        return self._error(self._with_noise(batch, rng))

    def _error(self, drawn: ClipsWithAudio) -> Float[Tensor, ""]:
        model, recipe = self.model, self.recipe
        batch, captions, samples, noise, levels, audio_levels, generator = drawn
        context = self.prompts.encode(captions, video=batch.video)
        clean = batch.latents.to(self.device)
        noise = noise.to(self.device)
        of_latents = rearrange(levels, "b -> b 1 1 1 1").to(self.device).expand_as(noise[:, :1])
        video = make_tokens(add_noise(clean, noise=noise, sigma=of_latents), of_latents, video=batch.video)
        clean_audio = self._encode(samples)
        if recipe.listening:
            audio, _ = self._noisy(clean_audio, audio_levels, generator)
            velocity = as_latents(model(self.backbone, video, audio, context).video, like=noise)
            return F.mse_loss(velocity, noise - clean)
        seen = model.watch(self.backbone, video, context)
        joined = (torch.rand(len(levels), generator=generator) >= recipe.apart).float().to(self.device)
        errors = [
            F.mse_loss(model.follow(seen, video, audio, context, joined, patch=self.backbone.config.patch).float(), wanted)
            for audio, wanted in (self._noisy(clean_audio, audio_levels, generator) for _ in range(AUDIO_DRAWS_PER_CLIP))
        ]
        return torch.stack(errors).mean()

    @torch.no_grad()
    def _encode(self, samples: Waveforms) -> Float[Tensor, "B L A"]:
        spectrogram = self.vae.spectrogram(samples)
        return rearrange(self.vae.encode(spectrogram.to(self.device)).float().to(spectrogram.device), "b a l 1 -> b l a")

    def _noisy(self, clean_audio: Float[Tensor, "B L A"], levels: Float[Tensor, " B"], generator: torch.Generator) -> tuple[Tokens, Tensor]:
        """Return the audio with new noise, and its velocity."""
        noise = torch.randn(clean_audio.shape, generator=generator)
        noisy = add_noise(clean_audio, noise=noise, sigma=levels[:, None, None])
        tokens = audio_tokens_of(noisy, levels=levels[:, None].expand(-1, clean_audio.shape[1]), rate=self.vae.config.latent_rate)
        return tokens.to(self.device), (noise - clean_audio).to(self.device)
