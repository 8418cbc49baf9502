"""Train a latent upsampler. Each training pair holds a clip's latents at a low size or frame rate, and at a high one.

The upsampler's layers add a correction to a simple enlargement of the input. With `model.linear_map`, that enlargement is
a linear map. Before training, the map is fitted by least squares to imitate bicubic upscaling of the frames.
With `model.vae`, the upsampler gets a copy of the trained VAE's linear code and restorer instead.
"""

from collections.abc import Sequence
from math import ceil

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float
from torch import Tensor

from aiprod.training.objectives.backbones import Latents
from aiprod.training.objectives.base import BaseRecipe, Objective, Workspace, mean_metrics
from aiprod.training.objectives.least_squares import fit_linear_map
from aiprod.training.objectives.sources import Pair, Source
from aiprod_components.errors import InvalidRequestError
from aiprod_components.models.aiprod_v2.linear_code import NEIGHBOURHOOD_SIZE, LinearCode, with_neighbours
from aiprod_components.models.aiprod_v2.upsampler import LatentUpsampler, UpsamplerConfig
from aiprod_components.models.aiprod_v2.video_vae import VideoVAE, VideoVAEConfig
from aiprod_components.models.checkpoint import load_model

# Settings for fitting the linear map.
RIDGE = 1e-6  # the L2 penalty
FITTED_BATCHES = 32  # max batches of latents that the fit uses
FIT_NOISE = 0.1  # standard deviation of noise added to these latents, so that they vary in every direction of the latent space
SAMPLES_PER_INPUT = 4  # the fit uses at least this many samples per input dimension of the map


class UpsamplerRecipe(BaseRecipe):
    """Configures an upsampler's training."""

    model: UpsamplerConfig
    start_from: str | None = None  # name of a trained network to take the initial weights from
    blur: float  # standard deviation of noise added to the input latents, to imitate the errors of generated latents


class UpsamplerObjective(Objective[UpsamplerRecipe, LatentUpsampler]):
    """Trains an upsampler with an L1 loss on latents."""

    def __init__(self, recipe: UpsamplerRecipe, workspace: Workspace, source: Source[Pair]) -> None:
        super().__init__(recipe, workspace)
        self.source = source
        self.set_model(LatentUpsampler(recipe.model), recipe.start_from)

    def prepare(self) -> None:
        """Copy the VAE, which may have been trained further. Fit the linear map, if the upsampler is trained from scratch."""
        if self.model.vae is not None:
            trained = load_model(VideoVAE, VideoVAEConfig, self.workspace.weights / "vae").state_dict()
            self.model.vae.load_state_dict({name: trained[name] for name in self.model.vae.state_dict()})
        if self.recipe.model.linear_map and self.recipe.start_from is None:
            # The "linear code" is a part of the VAE that encodes blocks of pixels by PCA (`linear_code.py`).
            # The fit uses it to convert between latents and frames.
            linear_code = load_model(VideoVAE, VideoVAEConfig, self.workspace.weights / "vae").linear
            if linear_code is None or self.model.steps != (1, 2, 2):  # the upsampling factors of time, height and width
                message = "model.linear_map is for doubling the sides of a VAE with a linear code; leave it out"
                raise InvalidRequestError(message, field="model.linear_map")
            batch_numbers = range(min(self.recipe.batches, FITTED_BATCHES))
            inputs = [self.source.draw(number, self.rng(number)).low.to(self.device) for number in batch_numbers]
            self.model.linear_map.copy_(interpolating_map(linear_code.to(self.device), inputs))

    def loss(self, step: int) -> dict[str, Tensor]:
        return self._errors(self._blurred(step))

    def held_out(self) -> dict[str, Tensor]:
        errors = mean_metrics(map(self._errors, self.source.held_out()))
        return {"held_out": errors["loss"]} if errors else {}

    def _errors(self, pair: Pair) -> dict[str, Tensor]:
        predicted = self.model(pair.low.to(self.device)).float()
        high = pair.high.to(self.device)
        return {"loss": F.l1_loss(predicted, high), "mse": F.mse_loss(predicted, high)}

    def _blurred(self, number: int) -> Pair:
        rng = self.rng(number)
        low, high = self.source.draw(number, rng)
        noise = torch.randn(low.shape, generator=torch.Generator().manual_seed(rng.getrandbits(62)))
        return Pair(low + self.recipe.blur * noise.to(low.device), high)


def interpolating_map(code: LinearCode, lows: Sequence[Latents]) -> Float[Tensor, "I O"]:
    """Return the linear map that comes nearest to decoding latents, doubling the frames' sides bicubically, and encoding them again.

    It is fitted around the latents `lows`. Fitted to the true high latents, it learns their chance features too, and is a decibel worse.
    """

    def rows(seed: int) -> tuple[Tensor, Tensor]:
        low = lows[seed % len(lows)]
        low = low + FIT_NOISE * torch.randn(low.shape, generator=torch.Generator().manual_seed(seed)).to(low.device)
        frames = rearrange(code.decode(low, is_first=False), "b c t h w -> (b t) c h w")
        larger = rearrange(F.interpolate(frames, scale_factor=2, mode="bicubic"), "(b t) c h w -> b c t h w", b=len(low))
        high = rearrange(code.encode(larger, is_first=False), "b c t (h sh) (w sw) -> (b t h w) (sh sw c)", sh=2, sw=2)
        return with_neighbours(low).flatten(end_dim=-2), high

    wanted = SAMPLES_PER_INPUT * NEIGHBOURHOOD_SIZE * code.basis.shape[1]
    return fit_linear_map(map(rows, range(max(ceil(wanted / lows[0][:, 0].numel()), len(lows)))), ridge=RIDGE)
