"""Fit the linear map that turns latents into a quick preview, by least squares against the frames that the VAE decodes.

Each latent covers one cell of a grid over the frame, so four latents meet at each corner. From those four latents, the
map predicts a square patch of pixels that is centred on the corner. So each quarter of a patch lies in a different cell.
"""

import random
from collections.abc import Callable
from pathlib import Path
from statistics import fmean
from typing import Literal

import torch
import torch.nn.functional as F
from einops import rearrange, reduce
from jaxtyping import Float, Float64, UInt8
from pydantic import PositiveFloat, PositiveInt
from torch import Tensor

from aiprod.training.engine.loop import Observer, StepMetrics
from aiprod.training.engine.ranks import is_rank_zero, set_threads
from aiprod.training.objectives.base import Workspace
from aiprod.training.objectives.sources import Pixels, Source
from aiprod_components.files.written_values import Strict
from aiprod_components.media.frames import to_unit
from aiprod_components.models.aiprod_v2.video_vae import VideoVAE, VideoVAEConfig
from aiprod_components.models.checkpoint import load_model, save_model
from aiprod_components.models.preview import LatentPreview, PreviewConfig, with_border
from aiprod_components.values import LatentGrid

# A latent frame decodes to four video frames, and the preview shows only the one with this index, which gives the best PSNR.
SHOWN_FRAME = 2


class PreviewRecipe(Strict):
    """Configures the preview's fit."""

    component: Literal["preview"]
    model: PreviewConfig
    ridge: PositiveFloat  # L2 penalty, relative to the mean square of a latent
    threads: PositiveInt = 2
    device: str = "cpu"


class PreviewObjective:
    """Fits the preview by solving the normal equations. They are summed over `batches` batches of clips from `source`.

    Each of a patch's four quarters has its own least-squares problem, because at a frame's border some quarters lie
    outside the frame.
    """

    def __init__(self, recipe: PreviewRecipe, workspace: Workspace, source: Source[Pixels], *, batches: int) -> None:
        self.recipe = recipe
        self.workspace = workspace
        self.source = source
        self.batches = batches
        self.device = torch.device(recipe.device)
        set_threads(recipe.threads)
        self.vae = load_model(VideoVAE, VideoVAEConfig, workspace.weights / "vae").to(self.device)
        self.model = LatentPreview(recipe.model)

    @torch.no_grad()
    def train(self, folder: Path, *, watch: Callable[[int], None] = lambda done: None, observer: Observer | None = None) -> StepMetrics:
        """Fit the weights, write them, and return their error on held-out clips.

        `watch` is called with the number of finished batches. The fit has no checkpoints and no log, so `observer` is unused.
        In a distributed run, rank 0 does all the work.
        """
        if not is_rank_zero():
            return {}
        # For each of the four quarters: the inputs X are four latents and a bias, and the outputs Y are the quarter's RGB pixels.
        # `squares` sums up X^T X, and `products` sums up X^T Y.
        inputs = 4 * self.recipe.model.latent_channels + 1
        outputs = 3 * self.recipe.model.patch**2 // 4
        squares = torch.zeros(4, inputs, inputs).double()
        products = torch.zeros(4, inputs, outputs).double()
        for number in range(self.batches):
            for clip in self.source.draw(number, random.Random(number)):
                features, targets = self._rows(*self._seen(clip))
                squares += features.mT @ features
                products += features.mT @ targets
            watch(number + 1)
        ridge = self.recipe.ridge * squares.diagonal(dim1=1, dim2=2).mean()
        squares += ridge * torch.eye(inputs).double()
        # One by one: MKL's batched LU hangs after `set_num_threads` (pytorch/pytorch#141358).
        solved = [torch.linalg.solve(*quarter) for quarter in zip(squares, products, strict=True)]
        self.model.load_state_dict(self._weights(torch.stack(solved)))
        save_model(self.model, self.workspace.output / "preview", dtype=torch.float16)
        seen = (self._seen(clip) for batch in self.source.held_out() for clip in batch)
        errors = [F.mse_loss(self.model(latents), shown).item() for latents, shown in seen]
        return {"held_out": fmean(errors)} if errors else {}

    def _seen(self, frames: UInt8[Tensor, "T H W 3"]) -> tuple[Tensor, Tensor]:
        latents = self.vae.encode(to_unit(frames[None]).to(self.device))
        return latents.cpu(), preview_target(latents, vae=self.vae, patch=self.recipe.model.patch).cpu()

    def _rows(self, latents: Float[Tensor, "1 C T h w"], shown: Float[Tensor, "1 3 T H W"]) -> tuple[Tensor, Tensor]:
        """Return for every quarter its inputs (the four positions around its corner, and a one) and its pixels."""
        height, width = latents.shape[3:]
        corners = rearrange(F.unfold(with_border(latents), 2), "t c (h w) -> c t h w", h=height + 1)
        near = [corners[..., u : u + height, v : v + width] for u in range(2) for v in range(2)]
        given = rearrange(near, "quarter c t h w -> quarter (t h w) c")
        pixels = rearrange(shown, "1 c t (h u p) (w v q) -> (u v) (t h w) (c p q)", h=height, u=2, w=width, v=2)
        return torch.cat([given, torch.ones(*given.shape[:2], 1)], dim=2).double(), pixels.double()

    def _weights(self, solution: Float64[Tensor, "Q I O"]) -> dict[str, Tensor]:
        """Join the quarters; the first quarter of a position is the last one of the patch around its first corner."""
        quarters = rearrange(solution, "(u v) i o -> u v i o", u=2).flip(0, 1)
        half = self.recipe.model.patch // 2
        whole = rearrange(quarters, "u v i (c p q) -> (c u p v q) i", p=half, q=half)
        return {"corners.weight": rearrange(whole[:, :-1], "o (c i j) -> o c i j", i=2, j=2), "corners.bias": whole[:, -1]}


def preview_target(latents: Float[Tensor, "1 C T h w"], *, vae: VideoVAE, patch: int) -> Float[Tensor, "1 3 T H W"]:
    """Return what a preview should show: one decoded frame per latent frame, reduced in size."""
    frames = vae.decode(latents)
    grid = LatentGrid(time=4, space=16, channels=vae.config.latent_channels)
    picked = [0, *range(1 + SHOWN_FRAME, frames.shape[2], grid.time)]
    side = grid.space // patch
    return reduce(frames[:, :, picked], "b c t (h i) (w j) -> b c t h w", "mean", i=side, j=side)
