"""Define the restorer, which adds to the frames of a linear code (`linear_code.py`) the detail that the code has left out.

It convolves "cells" of one latent frame and 2x2 pixels. The cells must be so small, because one kernel then serves an edge
wherever it lies. With cells of 4x4 pixels, the same training gains a fifth as much.
"""

import torch.nn.functional as F
from einops import rearrange, reduce
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.kernels.convolution import Conv3d
from aiprod_components.models.aiprod_v2.linear_code import LinearCode

CELL_SIDE = 2
NUM_BLOCKS = 4
INPUT_SCALE = 4.0  # brings local contrast to about the size of 1
OUTPUT_SCALE = 0.05  # about the size of the code's error
GATE_EPSILON = 1e-2

Cells = Float[Tensor, "B _T _H _W _C"]  # channels last


class FrameConvolution(Conv3d):
    """A 3x3 convolution within each frame, with the channels last."""

    def __init__(self, in_channels: int, out_channels: int) -> None:
        super().__init__(in_channels, out_channels, (1, 3, 3), padding=(0, 1, 1))

    def forward(self, input: Cells) -> Cells:
        return rearrange(super().forward(rearrange(input, "b t h w c -> b c t h w")), "b c t h w -> b t h w c")


class GatedBlock(nn.Module):
    """Multiplies values by gates. Only the gates are normalized, so that a correction grows with the contrast."""

    def __init__(self, width: int) -> None:
        super().__init__()
        self.convolution = FrameConvolution(width, 2 * width)
        self.out = nn.Linear(width, width)

    def forward(self, x: Cells) -> Cells:
        values, gates = self.convolution(x).chunk(2, dim=-1)
        return x + self.out(values * F.rms_norm(gates, gates.shape[-1:], eps=GATE_EPSILON))


class Restorer(nn.Module):
    """Restores each group of `time` frames on its own. Pixels are in [-1, 1]."""

    def __init__(self, width: int, *, time: int) -> None:
        super().__init__()
        self.cell = {"i": time, "j": CELL_SIDE, "k": CELL_SIDE}
        values_per_cell = 3 * time * CELL_SIDE**2
        self.enter = nn.Linear(values_per_cell, width)
        self.blocks = nn.Sequential(FrameConvolution(width, width), *(GatedBlock(width) for _ in range(NUM_BLOCKS)))
        self.leave = nn.Linear(width, values_per_cell)
        for weight in self.leave.parameters():
            nn.init.zeros_(weight)

    def forward(self, frames: Float[Tensor, "B 3 T H W"], code: LinearCode) -> Float[Tensor, "B 3 T H W"]:
        """Return the frames with more detail. `code` encodes them as it did before, so the detail never contradicts the latents."""
        cells = rearrange(self._contrast(frames), "b c (t i) (h j) (w k) -> b t h w (i j k c)", **self.cell)
        cells = self.leave(self.blocks(self.enter(INPUT_SCALE * cells))).float()
        detail = rearrange(cells, "b t h w (i j k c) -> b c (t i) (h j) (w k)", **self.cell)
        return frames.add(code.residual(detail), alpha=OUTPUT_SCALE)

    def _contrast(self, frames: Float[Tensor, "B 3 T H W"]) -> Float[Tensor, "B 3 T H W"]:
        """Subtract the mean colour of the 3x3 cells around each cell."""
        colours = reduce(frames, "b c (t i) (h j) (w k) -> (b c) t h w", "mean", **self.cell)
        around = F.avg_pool2d(colours, 3, stride=1, padding=1, count_include_pad=False)
        cells = rearrange(frames, "b c (t i) (h j) (w k) -> (b c) t i h j w k", **self.cell)
        return (cells - rearrange(around, "n t h w -> n t 1 h 1 w 1")).reshape(frames.shape)
