"""Define the stem and the head of a backbone: a small U-Net around its blocks, which convolves the image that latents stand for.

In a linear code, an edge that moves by a few pixels gets quite different numbers, so blocks must learn each position separately.
One kernel on the image serves an edge wherever it lies. DiP (arXiv 2511.18822) has a similar head.

The image is coarse: half the resolution, and half the frame rate. It is cut into "cells" of 2 frames and 2x2 of its pixels.
"""

from typing import NamedTuple

import torch
import torch.nn.functional as F
from einops import rearrange, reduce
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.kernels.convolution import Conv3d
from aiprod_components.models.aiprod_v2.linear_code import LinearCode

CELLS_PER_SIDE = 4  # of a latent
CELL_NUMBERS = 24  # 2 frames of 2x2 pixels in 3 colours
FINE_WIDTH = 32  # of the layers on 4x4 cells for each latent
COARSE_WIDTH = 64  # of those on 2x2 joined cells
FEATURES = 4 * COARSE_WIDTH  # that a latent gives to the blocks, and gets from them
# The widths of the five residual convolutions, and of the output layer's input. Each has a shift and a scale.
MODULATED_WIDTHS = (FINE_WIDTH, COARSE_WIDTH, COARSE_WIDTH, COARSE_WIDTH, FINE_WIDTH, FINE_WIDTH)
PEAK_BYTES_PER_LATENT = 17_000  # of the stem in float32, without gradients
MIN_SINGULAR_FRACTION = 0.01  # the head does not predict components of the code that the coarse image shows more faintly than this

Cells = Float[Tensor, "B T _H _W _C"]  # channels last, on latents or on their cells
PerLatent = Float[Tensor, "B _T _H _W _C"]  # with sides of 1 where all latents have the same value


class StemOutputs(NamedTuple):
    """What the stem passes to the head, beside the blocks."""

    fine: Cells
    coarse: Cells
    modulation: PerLatent


class ImageLayers(nn.Module):
    """Holds the stem and the head. They do nothing until `set_code` has told them the image of each channel."""

    to_cells: Tensor
    to_latents: Tensor

    def __init__(self, latent_channels: int, *, embedding_width: int) -> None:
        super().__init__()
        numbers = CELLS_PER_SIDE**2 * CELL_NUMBERS
        self.register_buffer("to_cells", torch.zeros(latent_channels, numbers))
        self.register_buffer("to_latents", torch.zeros(numbers, latent_channels))
        self.modulation = nn.Linear(embedding_width, 2 * sum(MODULATED_WIDTHS))
        self.enter = nn.Linear(3 * CELL_NUMBERS, FINE_WIDTH, bias=False)
        self.down = nn.Linear(4 * FINE_WIDTH, COARSE_WIDTH, bias=False)
        self.convolutions = nn.ModuleList(Conv3d(wide, wide, (1, 3, 3), padding=(0, 1, 1), bias=False) for wide in MODULATED_WIDTHS[:-1])
        self.up = nn.Linear(COARSE_WIDTH, 4 * FINE_WIDTH, bias=False)
        self.leave = nn.Linear(FINE_WIDTH, CELL_NUMBERS, bias=False)
        for weight in (*self.modulation.parameters(), self.leave.weight):
            nn.init.zeros_(weight)

    @torch.no_grad()
    def set_code(self, code: LinearCode) -> None:
        """Take the image of each channel from the VAE's linear code.

        All get the same strength, so the image is sharpened, and its noise is white. In the true image, noise shows as tiles.
        """
        blocks = F.normalize(code.basis, dim=0)
        pattern = "(t dt y i dy x j dx c) k -> k (y x t i j c)"
        cells = reduce(blocks, pattern, "mean", t=2, y=CELLS_PER_SIDE, x=CELLS_PER_SIDE, i=2, j=2, dy=2, dx=2, c=3)
        cells = cells / cells.square().sum(dim=0).mean().sqrt()  # so that noise keeps its variance
        self.to_cells.copy_(cells)
        self.to_latents.copy_(torch.linalg.pinv(cells, rtol=MIN_SINGULAR_FRACTION))

    def stem(self, latents: Cells, modulation: PerLatent) -> tuple[Cells, StemOutputs]:
        """Return the features of each latent, and what the head needs."""
        cells = _split(latents.contiguous() @ self.to_cells, CELLS_PER_SIDE)
        padded = torch.cat([cells[:, :1], cells, cells[:, -1:]], dim=1)
        with_neighbours_in_time = torch.cat([padded[:, :-2], cells, padded[:, 2:]], dim=-1)
        fine = self._convolve(0, self.enter(with_neighbours_in_time), modulation)
        coarse = self._convolve(1, self.down(_join(fine, 2)), modulation)
        return _join(coarse, 2), StemOutputs(fine, coarse, modulation)

    def head(self, features: Cells, stem: StemOutputs) -> Cells:
        """Return what to add to the output for each latent."""
        coarse = self._convolve(2, stem.coarse + _split(features, 2), stem.modulation)
        coarse = self._convolve(3, coarse, stem.modulation)
        fine = self._convolve(4, stem.fine + _split(self.up(coarse), 2), stem.modulation)
        return _join(self.leave(_modulate(5, fine, stem.modulation)), CELLS_PER_SIDE) @ self.to_latents

    def _convolve(self, index: int, x: Cells, modulation: PerLatent) -> Cells:
        volume = rearrange(F.silu(_modulate(index, x, modulation)), "b t h w c -> b c t h w")
        return x + rearrange(self.convolutions[index](volume), "b c t h w -> b t h w c")


def _modulate(index: int, x: Cells, modulation: PerLatent) -> Cells:
    """Shift and scale the cells of each latent for layer `index`."""
    own = modulation.split([2 * wide for wide in MODULATED_WIDTHS], dim=-1)[index]
    shift, scale = rearrange(own, "b t h w (two c) -> two b t h 1 w 1 c", two=2)
    by_latent = rearrange(x, "b t (h y) (w x) c -> b t h y w x c", h=own.shape[2], w=own.shape[3])
    return torch.addcmul(shift, by_latent, 1 + scale).reshape(x.shape)


def _split(x: Cells, side: int) -> Cells:
    return rearrange(x, "b t h w (y x c) -> b t (h y) (w x) c", y=side, x=side)


def _join(x: Cells, side: int) -> Cells:
    return rearrange(x, "b t (h y) (w x) c -> b t h w (y x c)", y=side, x=side)
