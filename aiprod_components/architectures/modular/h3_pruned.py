"""Support "pruned" checkpoints of the model MiniMax-H3, which have 20 instead of 33 billion weights.

The saving is in the modulation (AdaLN) layers, which are low-rank. As the noise level varies, the timestep embedding
moves along a curve that spans very few dimensions. A pruned file has a table of points on that curve, taken after the
embedding's activation. Small linear layers project those points to the modulations.

The table and the projections compute in FP32. The modules here have the same signatures, results and weight names as
the modules that they replace.
"""

from typing import Any

import torch
from jaxtyping import Float, Int
from torch import Tensor, nn

MODULATIONS = 6  # shift, scale and gate, for attention and for the feed-forward


def prune(transformer: Any, *, points: int, rank: int) -> None:
    """Replace the timestep and modulation modules of a transformer whose weights are not loaded yet.

    The new modules expect a table of `points` points on the curve. `rank` is the number of dimensions of a point.
    """
    transformer.time_proj = nn.Identity()
    transformer.time_embedder = CurveTable(points, rank)
    for block in transformer.transformer_blocks:
        block.adaln_proj = CurveModulation(block.adaln_proj, rank)
    transformer.norm_out = CurveNormOut(transformer.norm_out, rank)
    transformer.eval().requires_grad_(False)


class CurveTable(nn.Module):
    """Interpolates between the curve's points, which are evenly spaced over the times from 0 to 1."""

    def __init__(self, points: int, rank: int) -> None:
        super().__init__()
        self.table = nn.Parameter(torch.empty(points, rank, dtype=torch.float32, device="meta"))

    def forward(self, times: Float[Tensor, " T"]) -> Float[Tensor, "T R"]:
        last = len(self.table) - 1
        position = times.clamp(0, 1) * last
        below = position.long().clamp(max=last - 1)
        return torch.lerp(self.table[below], self.table[below + 1], (position - below)[:, None])


class CurveProjection(nn.Linear):
    """A linear layer in FP32. FP8 quantization skips it, because its type is not exactly `nn.Linear`."""

    def __init__(self, rank: int, outputs: int) -> None:
        super().__init__(rank, outputs, device="meta", dtype=torch.float32)


class CurveModulation(nn.Module):
    """Computes a block's modulations from points on the curve. It replaces `original`, the block's `adaln_proj`.

    Each modulation is a tensor with one row for every pair of a timestep and a modality, such as video or audio.
    """

    def __init__(self, original: Any, rank: int) -> None:
        super().__init__()
        self.hidden_size: int = original.hidden_size
        self.linear = CurveProjection(rank, original.linear.out_features)
        self._dtype = original.linear.weight.dtype

    def forward(self, temb: Float[Tensor, "T R"]) -> tuple[Tensor, ...]:
        rows = self.linear(temb).to(self._dtype).view(-1, MODULATIONS * self.hidden_size)
        return rows.chunk(MODULATIONS, dim=-1)


class CurveNormOut(nn.Module):
    """Normalizes the last block's tokens, and modulates each by its time."""

    def __init__(self, original: Any, rank: int) -> None:
        super().__init__()
        self.norm: nn.Module = original.norm
        self.linear = CurveProjection(rank, original.linear.out_features)

    def forward(self, hidden_states: Float[Tensor, "B S D"], temb: Float[Tensor, "T R"], timestep_indices: Int[Tensor, " S"]) -> Tensor:
        shift, scale = self.linear(temb).to(hidden_states.dtype).chunk(2, dim=-1)
        return torch.addcmul(shift[timestep_indices], self.norm(hidden_states), (1 + scale)[timestep_indices])
