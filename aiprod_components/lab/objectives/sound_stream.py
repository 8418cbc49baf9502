"""Train the sound beside the pictures: cached clips and their sounds -> noisy tokens of both -> velocities.

First the sound learns to follow the pictures, which needs no gradients through their backbone. Then, with `listening`, the pictures learn
to follow a given sound. The backbone of the pictures stays as it is all the time, and in the second round so does the sound's.
"""

import random
from pathlib import Path
from typing import Literal

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float
from pydantic import Field
from torch import Tensor

from aiprod_components.diffusion.conditioning import add_noise
from aiprod_components.diffusion.positions import grid_positions
from aiprod_components.lab.dataset import scenes_of
from aiprod_components.lab.objective import BaseRecipe, Objective
from aiprod_components.lab.objectives.clips import GRID, Batch, CachedClips, CaptionEncoder, Captions, ClipSource, load_vae
from aiprod_components.lab.objectives.flow import NoiseLevels
from aiprod_components.lab.objectives.sound import foreign_sound, render_sounds
from aiprod_components.lab.world.scenes import Scene
from aiprod_components.lab.world.sound import bounces_in
from aiprod_components.models.audio_vae import AudioVAE
from aiprod_components.models.backbone import HybridBackbone, Tokens, tokens_of
from aiprod_components.models.checkpoint import load_model
from aiprod_components.models.configs import AudioVAEConfig, BackboneConfig, SoundStreamConfig
from aiprod_components.models.sound_stream import SoundStream, sound_tokens_of
from aiprod_components.values import VideoShape

OTHER_HITS = 0.5  # share of the given sounds in which something else is heard at each bounce: people clap
SOUNDS_PER_CLIP = 3  # from different noise, while the sound follows: the pictures cost more than it


class SoundStreamRecipe(BaseRecipe):
    component: Literal["sound_stream"]
    model: SoundStreamConfig
    start_from: Literal["sound_stream"] | None
    listening: bool
    cache: str
    clips: list[CachedClips]
    captions: Captions
    sigmas: NoiseLevels
    given: float = Field(ge=0, le=1)  # share of the clips whose pictures are clean, while the sound learns to follow them
    apart: float = Field(ge=0, le=1)  # and of those whose sound does not see them
    bouncing: float = Field(ge=0, le=1)  # share of the clips that are drawn among those with bounces: clicks are short and rare


class SoundStreamObjective(Objective[SoundStreamRecipe, SoundStream]):
    def __init__(self, recipe: SoundStreamRecipe, *, output: Path) -> None:
        super().__init__(recipe, output=output)
        self.begin(SoundStream(recipe.model), recipe.start_from)
        self.model.requires_grad_(not recipe.listening)
        self.model.listen.requires_grad_(recipe.listening)
        self.backbone = load_model(HybridBackbone, BackboneConfig, output / "denoiser").to(self.device)
        self.source = ClipSource(recipe.clips, cache=recipe.cache, weights=output, device=recipe.device)
        self.clicking = {kind: _bouncing(kind) for kind in recipe.clips}
        self.caption_encoder = CaptionEncoder(recipe.captions, weights=output, device=self.device)
        self.sounds = SoundEncoder(output, device=self.device)
        self.unseen = self.source.held_out(recipe.clips[0], vae=load_vae(output, device=self.device))

    def loss(self, step: int) -> dict[str, Tensor]:
        rng = self.rng(step)
        drawn = self.source.draw(rng)
        clicking = self.clicking[drawn.kind]
        rows = [rng.choice(clicking) if rng.random() < self.recipe.bouncing else row for row in drawn.rows]
        return {"loss": self.velocity_error(self.source.take(drawn.kind, rows), rng=rng)}

    def held_out(self) -> dict[str, Tensor]:
        """Return the error on held-out clips, with the same noise every time."""
        return {"held_out": self.velocity_error(self.unseen, rng=random.Random(0))}

    def velocity_error(self, batch: Batch, *, rng: random.Random) -> Float[Tensor, ""]:
        """Return the mean squared error of the velocity that is learned: the sound's, or with `listening` the pictures'."""
        model, recipe, generator = self.model, self.recipe, torch.Generator().manual_seed(rng.getrandbits(62))
        levels = torch.sigmoid(recipe.sigmas.mean + recipe.sigmas.std * torch.randn(len(batch.rows), generator=generator))
        sound_levels = torch.zeros_like(levels) if recipe.listening else recipe.model.lagging(levels)
        if not recipe.listening:
            levels = torch.where(torch.rand(len(levels), generator=generator) < recipe.given, 0.0, levels)
        context = self.caption_encoder.encode(batch.scenes, rng, video=batch.kind.video)
        noise = torch.randn(batch.latents.shape, generator=generator)
        pictures = tokens_of(
            add_noise(batch.latents, noise=noise, sigma=levels[:, None, None, None, None]),
            levels=levels[:, None, None, None, None].expand(-1, 1, *batch.latents.shape[2:]),
            positions=grid_positions(batch.kind.video, grid=GRID),
        ).to(self.device)
        if recipe.listening:
            sound, _ = self._noisy(self._given_sounds(batch, rng), sound_levels, generator)
            wanted = rearrange(noise - batch.latents, "b c t h w -> b (t h w) c").to(self.device)
            return F.mse_loss(model(self.backbone, pictures, sound, context).pictures.float(), wanted)
        sounds, seen = self.sounds.encode(batch), model.watch(self.backbone, pictures, context)
        joined = (torch.rand(len(levels), generator=generator) >= recipe.apart).float().to(self.device)
        errors = [
            F.mse_loss(model.follow(seen, pictures, sound, context, joined).float(), wanted)
            for sound, wanted in (self._noisy(sounds, sound_levels, generator) for _ in range(SOUNDS_PER_CLIP))
        ]
        return torch.stack(errors).mean()

    def _given_sounds(self, batch: Batch, rng: random.Random) -> Float[Tensor, "B L A"]:
        sounds = self.sounds.encode(batch)
        for row, scene in enumerate(batch.scenes):
            if rng.random() < OTHER_HITS:
                sounds[row] = self.sounds.encode_hits(scene, batch.kind.video, rng)
        return sounds

    def _noisy(self, sounds: Float[Tensor, "B L A"], levels: Float[Tensor, " B"], generator: torch.Generator) -> tuple[Tokens, Tensor]:
        """Return the sounds with new noise, and their velocity."""
        noise = torch.randn(sounds.shape, generator=generator)
        noisy = add_noise(sounds, noise=noise, sigma=levels[:, None, None])
        tokens = sound_tokens_of(noisy, levels=levels[:, None].expand(-1, sounds.shape[1]), rate=self.sounds.rate)
        return tokens.to(self.device), (noise - sounds).to(self.device)


class SoundEncoder:
    """Encodes the sounds of clips, each once."""

    def __init__(self, weights: Path, *, device: torch.device) -> None:
        self._vae = load_model(AudioVAE, AudioVAEConfig, weights / "audio_vae").to(device)
        self._device = device
        self._known: dict[Scene, Float[Tensor, "L A"]] = {}

    @property
    def rate(self) -> float:
        return self._vae.config.latent_rate

    def encode(self, batch: Batch) -> Float[Tensor, "B L A"]:
        new = [scene for scene in batch.scenes if scene not in self._known]
        if new:
            samples = render_sounds(new, seconds=self._seconds(batch.kind.video), rate=self._vae.config.sample_rate)
            self._known.update(zip(new, self._encode(samples), strict=True))
        return torch.stack([self._known[scene] for scene in batch.scenes])

    def encode_hits(self, scene: Scene, video: VideoShape, rng: random.Random) -> Float[Tensor, "L A"]:
        """Encode other sounds than the scene's own, at the same moments."""
        hits = [time for time, _ in bounces_in(scene, num_frames=video.num_frames, frame_rate=video.frame_rate)]
        return self._encode(foreign_sound(rng, seconds=self._seconds(video), rate=self._vae.config.sample_rate, hits=hits)[None])[0]

    def _seconds(self, video: VideoShape) -> float:
        """Return how long the whole audio latents of a video last."""
        return round(video.num_frames / video.frame_rate * self.rate) / self.rate

    @torch.no_grad()
    def _encode(self, samples: Float[Tensor, "B 2 N"]) -> Float[Tensor, "B L A"]:
        return rearrange(self._vae.encode(self._vae.spectrogram(samples).to(self._device)).cpu(), "b a l 1 -> b l a")


def _bouncing(kind: CachedClips) -> list[int]:
    scenes = scenes_of(range(kind.count), mix=kind.mix)
    return [row for row, scene in enumerate(scenes) if any(thing.motion == "bounces" for thing in scene.things)]
