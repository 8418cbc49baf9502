"""Train the video VAE with an MSE, an L1 and a KL loss.

A VAE may have a "linear code": a linear encoder and decoder for blocks of pixels, which work beside the VAE's layers.
The linear code is fitted before training starts, in closed form: the encoder by PCA, and the decoder by ridge regression.
"""

import random
from collections.abc import Iterator
from typing import Literal

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float
from pydantic import PositiveInt
from torch import Tensor

from aiprod.training.objectives.backbones import GRID
from aiprod.training.objectives.base import BaseRecipe, Objective, Workspace, mean_metrics
from aiprod.training.objectives.least_squares import fit_linear_map, principal_components
from aiprod.training.objectives.sources import Pixels, Source
from aiprod_components.media.frames import to_unit
from aiprod_components.models.aiprod_v2.deblocking import seams
from aiprod_components.models.aiprod_v2.linear_code import LinearCode, with_neighbours
from aiprod_components.models.aiprod_v2.video_vae import VideoVAE, VideoVAEConfig

RIDGE = 1e-4  # the L2 penalty of the ridge regression that fits the linear code's decoder
# After training, the latents' mean and standard deviation are measured, to normalize the latents. The measurement takes only
# every nth batch, because consecutive batches share clips.
STATISTICS_STRIDE = 4
# A linear code's latents are divided twice by what was measured on some clips, and on flat clips both measures are nearly zero.
# Any other frame, such as a held-out clip or a control's edges, would then overflow FP16, in which latents are cached.
# With these lower limits, no block of 4 x 16 x 16 pixels gives a latent above 2 * sqrt(3072) / (0.1 * 0.5), which is 2,217.
MIN_COMPONENT_SCALE = 0.1
MIN_LATENT_DEVIATION = 0.5  # `_fit` gives the latents of varied clips a deviation of 1
MIN_CHANNEL_DEVIATION = 1e-2  # for a VAE without a linear code, whose channels may stay unused
BLURRED_FRACTION = 0.25  # of augmented clips
BLUR_FACTOR = 4  # a blurred clip has been shrunk by this factor, and enlarged again


class VAERecipe(BaseRecipe):
    """Configures the VAE's training."""

    component: Literal["vae"]
    model: VideoVAEConfig
    start_from: str | None  # the name of a trained VAE to start from; None starts from random weights
    frozen_encoder: bool = False  # train only the decoder, so that the latents stay those that other networks were trained on
    mse_weight: float = 1.0
    l1_weight: float = 0.0
    kl_weight: float = 0.1
    seam_weight: float = 0.0  # of `seam_error`
    augmented: bool = False  # also train on clips upside down, backwards, blurred and as negatives
    statistics_clips: PositiveInt = 256  # clips on which the latents' mean and deviation are measured after training
    fitted_batches: PositiveInt = 256  # batches on which the linear code is fitted


class VAEObjective(Objective[VAERecipe, VideoVAE]):
    """Trains the VAE on batches of `source`.

    The linear code and the latents' statistics are computed from only a few batches, which should show many clips.
    So these batches come from `varied`, if it is given: a second source that moves on to new clips sooner than `source`.
    """

    def __init__(self, recipe: VAERecipe, workspace: Workspace, source: Source[Pixels], *, varied: Source[Pixels] | None = None) -> None:
        super().__init__(recipe, workspace)
        self.source = source
        self.varied = varied
        self.set_model(VideoVAE(recipe.model), recipe.start_from)
        self.model.to(memory_format=torch.channels_last_3d)  # pyright: ignore[reportCallIssue]  # missing in torch's stubs
        if self.model.encoder is not None:
            self.model.encoder.requires_grad_(not recipe.frozen_encoder)

    def prepare(self) -> None:
        if self.model.linear is not None and self.recipe.start_from is None:
            self._fit(self.model.linear)

    def loss(self, step: int) -> dict[str, Tensor]:
        rng = self.rng(step)
        frames = to_unit(self.source.draw(step, rng).to(self.device))
        return self._errors(augment(frames, rng) if self.recipe.augmented else frames, seed=step)

    def held_out(self) -> dict[str, Tensor]:
        errors = mean_metrics(self._errors(to_unit(pixels).to(self.device), seed=0) for pixels in self.source.held_out())
        return {"held_out": errors["loss"]} if errors else {}

    def finish(self) -> None:
        """Store the statistics of the latents in the weights, then write them."""
        if not self.recipe.frozen_encoder:
            latents = self._latents_for_statistics()
            self.model.mean.copy_(latents.mean(dim=1))
            deviations = latents.std(dim=1)
            if self.model.linear is None:
                self.model.std.copy_(deviations.clamp(min=MIN_CHANNEL_DEVIATION))
            else:  # one scale keeps what `_fit` has chosen for the channels
                self.model.std.copy_(deviations.square().mean().sqrt().clamp(min=MIN_LATENT_DEVIATION))
        super().finish()

    def _errors(self, frames: Tensor, *, seed: int) -> dict[str, Tensor]:
        recipe = self.recipe
        shape = (len(frames), recipe.model.latent_channels, (frames.shape[2] + 3) // 4, frames.shape[3] // 16, frames.shape[4] // 16)
        noise = torch.randn(shape, generator=torch.Generator().manual_seed(seed))
        reconstruction, posterior = self.model(frames, noise.to(frames.device))
        mse = F.mse_loss(reconstruction, frames)
        l1 = F.l1_loss(reconstruction, frames)
        kl = posterior.kl()
        loss = recipe.mse_weight * mse + recipe.l1_weight * l1 + recipe.kl_weight * kl
        if recipe.seam_weight:
            loss = loss + recipe.seam_weight * seam_error(reconstruction)
        return {"loss": loss, "mse": mse, "l1": l1, "kl": kl}

    def _batch(self, source: Source[Pixels], number: int) -> Tensor:
        return to_unit(source.draw(number, self.rng(number)).to(self.device))

    def _latents_for_statistics(self) -> Tensor:
        """Encode clips that follow those of the last step."""
        source, stride = (self.source, 1) if self.varied is None else (self.varied, STATISTICS_STRIDE)
        latents = list[Tensor]()
        clips = 0
        while clips < self.recipe.statistics_clips:
            frames = self._batch(source, self.recipe.batches + stride * len(latents))
            latents.append(rearrange(self.model.posterior(frames).mu.float(), "b c t h w -> c (b t h w)").cpu())
            clips += len(frames)
        return torch.cat(latents, dim=1)

    def _fit(self, code: LinearCode) -> None:
        """Let the code keep the principal components of blocks, and find the best linear way back.

        Each component is divided by the root of its deviation. Divided by all of it, the faintest texture would count as much for the
        denoiser as a block's brightness, whose errors show as tiles. Not divided at all, texture would drown in any noise.
        """

        def batches() -> Iterator[Tensor]:
            return (2 * self._batch(self.varied or self.source, number) - 1 for number in range(self.recipe.fitted_batches))

        def moving(blocks: Tensor) -> Tensor:
            """Leave out the blocks of first frames, which short crops have far more often than videos."""
            return blocks[:, 1:].flatten(end_dim=-2)

        blocks = (moving(code.blocks_of(frames)) for frames in batches())
        centre, directions, deviations = principal_components(blocks, count=self.recipe.model.latent_channels)
        code.centre.copy_(centre)
        code.basis.copy_(directions / (deviations * deviations.mean()).sqrt().clamp(min=MIN_COMPONENT_SCALE))
        pairs = ((with_neighbours(code.encode(frames)), code.blocks_of(frames) - code.centre) for frames in batches())
        code.synthesis.copy_(fit_linear_map(((moving(codes), moving(wanted)) for codes, wanted in pairs), ridge=RIDGE))


def augment(frames: Float[Tensor, "B 3 T H W"], rng: random.Random) -> Float[Tensor, "B 3 T H W"]:
    """Turn each clip upside down, reverse it and invert its colours, each with a probability of one half. Blur some clips.

    Stage 2 begins with blurred frames. A restorer that has never seen any draws faint lines into them.
    """
    clips = (clip.flip([axis for axis in (1, 2) if rng.random() < 0.5]) for clip in frames)
    clips = (1 - clip if rng.random() < 0.5 else clip for clip in clips)
    return torch.stack([_blurred(clip) if rng.random() < BLURRED_FRACTION else clip for clip in clips])


def _blurred(clip: Float[Tensor, "3 T H W"]) -> Float[Tensor, "3 T H W"]:
    small = F.interpolate(clip, scale_factor=1 / BLUR_FACTOR, mode="bicubic", antialias=True)
    return F.interpolate(small, scale_factor=BLUR_FACTOR, mode="bicubic", antialias=True)


def seam_error(frames: Float[Tensor, "B 3 T H W"]) -> Float[Tensor, ""]:
    """Return how much the steps between blocks differ from the steps beside them: the mean square in rows plus that in columns.

    The frames with the least error have such seams, since the code knows nothing of the pixels across a block's border.
    """
    error = frames.new_zeros(())
    for lines in (frames, frames.transpose(3, 4)):
        if lines.shape[4] > GRID.space:
            error = error + seams(lines, side=GRID.space).square().mean()
    return error
