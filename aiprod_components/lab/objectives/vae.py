"""Train the VAE: clips -> reconstruction and posterior -> MSE + L1 + KL."""

from pathlib import Path
from typing import Literal

import torch
import torch.nn.functional as F
from einops import rearrange
from pydantic import Field, PositiveInt
from torch import Tensor

from aiprod_components.lab.dataset import crops_of, draw_seeds, scenes_of
from aiprod_components.lab.objective import BaseRecipe, Objective
from aiprod_components.lab.world.scenes import SceneMix
from aiprod_components.media.frames import to_unit
from aiprod_components.models.video_vae import VideoVAE, VideoVAEConfig
from aiprod_components.written_values import Strict


class ClipShape(Strict):
    """One kind of batch, drawn with probability in proportion to a weight that moves from `weight` to `final_weight` during the run."""

    batch: PositiveInt
    num_frames: PositiveInt
    size: PositiveInt
    crop: PositiveInt | None = None  # side in pixels of a window around a thing; None for the whole frame
    weight: float = Field(ge=0)
    final_weight: float = Field(ge=0)


class WeightedMix(Strict):
    """One kind of scene, drawn with probability in proportion to `weight`."""

    mix: SceneMix
    weight: float = Field(ge=0)


class VAERecipe(BaseRecipe):
    component: Literal["vae"]
    model: VideoVAEConfig
    start_from: str | None  # component whose weights are the initial ones
    frozen_encoder: bool = False  # train the decoder alone, so that latents stay what other networks were trained on
    clips: list[ClipShape]
    mixes: list[WeightedMix]
    mse_weight: float = 1.0
    l1_weight: float = 0.0
    kl_weight: float = 0.1
    statistics_clips: PositiveInt = 256


class VAEObjective(Objective[VAERecipe, VideoVAE]):
    def __init__(self, recipe: VAERecipe, *, output: Path) -> None:
        super().__init__(recipe, output=output)
        self.begin(VideoVAE(recipe.model), recipe.start_from)
        self.model.to(memory_format=torch.channels_last_3d)  # pyright: ignore[reportCallIssue]  # missing in torch's stubs
        self.model.encoder.requires_grad_(not recipe.frozen_encoder)

    def loss(self, step: int) -> dict[str, Tensor]:
        frames = self._batch(step)
        generator = torch.Generator().manual_seed(step)
        shape = (len(frames), self.recipe.model.latent_channels, (frames.shape[2] + 3) // 4, frames.shape[3] // 16, frames.shape[4] // 16)
        reconstruction, posterior = self.model(frames, torch.randn(shape, generator=generator).to(frames.device))
        mse, l1 = F.mse_loss(reconstruction, frames), F.l1_loss(reconstruction, frames)
        kl = posterior.kl()
        loss = self.recipe.mse_weight * mse + self.recipe.l1_weight * l1 + self.recipe.kl_weight * kl
        return {"loss": loss, "mse": mse, "l1": l1, "kl": kl}

    def finish(self) -> None:
        """Store the statistics of the latents in the weights, then write them."""
        if not self.recipe.frozen_encoder:
            batches = (self._batch(self.recipe.schedule.steps + k) for k in range(self.recipe.statistics_clips // 8))
            latents = torch.cat([rearrange(self.model.posterior(each).mu.float(), "b c t h w -> c (b t h w)") for each in batches], dim=1)
            self.model.mean.copy_(latents.mean(dim=1))
            self.model.std.copy_(latents.std(dim=1))
        super().finish()

    def _batch(self, step: int) -> Tensor:
        recipe, rng = self.recipe, self.rng(step)
        progress = min(step / recipe.schedule.steps, 1.0)
        weights = [clip.weight + progress * (clip.final_weight - clip.weight) for clip in recipe.clips]
        shape = rng.choices(recipe.clips, weights=weights)[0]
        mixes = rng.choices(recipe.mixes, weights=[kind.weight for kind in recipe.mixes], k=shape.batch)
        drawn = zip(mixes, draw_seeds(rng, shape.batch), strict=True)
        scenes = [scene for kind, seed in drawn for scene in scenes_of([seed], mix=kind.mix)]
        clips = crops_of(scenes, num_frames=shape.num_frames, size=shape.size, crop=shape.crop or shape.size)
        return to_unit(clips).to(self.device)
