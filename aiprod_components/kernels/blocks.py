"""Fuse the small operations of an AIPROD v2 block: the norms, gates and rotations between two matmuls become one kernel.

Each `@fused` function here is the plain PyTorch form of a Triton kernel with the same name (see `fused.py`).
The residual stream stays in FP32. A norm casts its result to `dtype`, the dtype of the next layer (None: no cast).
A gate, shift or scale has the shape batch x groups x width. A group is a run of consecutive tokens with one noise
level, and all groups are equally long.

A kernel is checked against its PyTorch form on random arguments, which a `_*_trial` function returns.
There, `randn(*shape)` returns a random tensor, and the batch size is 2.
"""

from typing import Any

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float
from torch import Tensor

from aiprod_components.kernels.fused import DrawRandom, fused

Rotation = tuple[Tensor, Tensor]  # cosines and sines, B x 1 x tokens x half a head's width
Hidden = Float[Tensor, "B N W"]  # batch x tokens x width
ByGroup = Float[Tensor, "B _ W"]  # batch x groups x width

TRITON_MODULE = "triton_blocks"  # the module that has the Triton kernels
# The head count, head width and token width of the trial inputs, as in the full-size model.
HEADS = 12
HEAD_WIDTH = 64
WIDTH = HEADS * HEAD_WIDTH


def _modulated_trial(randn: DrawRandom, tokens: int) -> tuple[Any, ...]:
    """Return x, shift and scale."""
    x = randn(2, tokens, WIDTH) + 1  # a mean of 1, for the norm to remove
    shift_and_scale = randn(2, 2, 2, WIDTH).unbind(dim=2)  # batch x groups x (shift, scale) x width
    return x, *shift_and_scale


def _sum_trial(randn: DrawRandom, tokens: int) -> tuple[Any, ...]:
    """Return the three operands of `x + gate * update`."""
    return randn(2, tokens, WIDTH) + 1, randn(2, 1, WIDTH), randn(2, tokens, WIDTH)


def _added_and_normed_trial(randn: DrawRandom, tokens: int) -> tuple[Any, ...]:
    """Return x, gate, update, and the norm's weight and bias."""
    return *_sum_trial(randn, tokens), randn(WIDTH), randn(WIDTH)


def _added_and_modulated_trial(randn: DrawRandom, tokens: int) -> tuple[Any, ...]:
    """Return x, gate, update, shift and scale."""
    return *_sum_trial(randn, tokens), *randn(2, 2, 2, WIDTH).unbind(dim=2)


def _block_end_trial(randn: DrawRandom, tokens: int) -> tuple[Any, ...]:
    """Return a block's input, the operands of its last `x + gate * update`, and the weight of its skip connection (0.9)."""
    return randn(2, tokens, WIDTH), *_sum_trial(randn, tokens), 0.9


def _heads_trial(randn: DrawRandom, tokens: int) -> tuple[Any, ...]:
    """Return queries or keys, and the weight of their norm."""
    return randn(2, tokens, HEADS, HEAD_WIDTH), randn(HEAD_WIDTH).float()


def _rotated_trial(randn: DrawRandom, tokens: int) -> tuple[Any, ...]:
    """Return queries and keys, the weights of their two norms, and a rotation."""
    qkv = rearrange(randn(2, tokens, 3, HEADS, HEAD_WIDTH), "b n three h d -> three b h n d")
    angles = randn(2, 1, tokens, HEAD_WIDTH // 2).float()
    return qkv[:2], randn(2, HEAD_WIDTH).float(), (angles.cos(), angles.sin())


def plain_norm(x: Tensor) -> Tensor:
    return F.layer_norm(x, x.shape[-1:])


def rms_norm(x: Tensor, weight: Tensor) -> Tensor:
    """What `nn.RMSNorm` computes, in half the time on a CPU."""
    x = x.float()
    length = torch.linalg.vector_norm(x, dim=-1, keepdim=True)
    return x * torch.rsqrt(length.square() / x.shape[-1] + torch.finfo(x.dtype).eps) * weight


@fused(TRITON_MODULE, _modulated_trial)
def modulated(x: Hidden, shift: ByGroup, scale: ByGroup, dtype: torch.dtype | None = None) -> Hidden:
    """Normalize each token, then scale and shift it."""
    return torch.addcmul(_spread(shift, x), plain_norm(x), _spread(1 + scale, x)).to(dtype=dtype)


@fused(TRITON_MODULE, _added_and_normed_trial)
def added_and_normed(
    x: Hidden, gate: ByGroup, update: Hidden, weight: Tensor, bias: Tensor, dtype: torch.dtype | None = None
) -> tuple[Hidden, Hidden]:
    """Return `x + gate * update`, and its layer norm."""
    total = _added(x, gate, update)
    return total, F.layer_norm(total, x.shape[-1:], weight, bias).to(dtype=dtype)


@fused(TRITON_MODULE, _added_and_modulated_trial)
def added_and_modulated(
    x: Hidden, gate: ByGroup | None, update: Hidden, shift: ByGroup, scale: ByGroup, dtype: torch.dtype | None = None
) -> tuple[Hidden, Hidden]:
    """Return `x + gate * update`, and its modulated norm."""
    total = _added(x, gate, update)
    return total, modulated.plain(total, shift, scale, dtype)


@fused(TRITON_MODULE, _block_end_trial)
def ended(x: Hidden, h: Hidden, gate: ByGroup, update: Hidden, skip: float) -> Hidden:
    """Finish a block: return `h + gate * update`, with the block's input `x`, which is part of `h`, weighted by `skip`."""
    return torch.add(_added(h, gate, update), x, alpha=skip - 1)


@fused(TRITON_MODULE, _heads_trial)
def normed_heads(x: Float[Tensor, "B N H D"], weight: Float[Tensor, " D"]) -> Float[Tensor, "B N H D"]:
    """Normalize each head of queries or keys."""
    return rms_norm(x, weight).to(x.dtype)


@fused(TRITON_MODULE, _rotated_trial)
def rotated(x: Float[Tensor, "P B H N D"], weights: Float[Tensor, "P D"], rotation: Rotation) -> Float[Tensor, "P B H N D"]:
    """Normalize queries and keys, each with weights of its own, and rotate them by their positions."""
    a, b = rms_norm(x, weights[:, None, None, None]).chunk(2, dim=-1)
    cos, sin = (each.to(a.dtype) for each in rotation)
    turned = [torch.addcmul(a * cos, b, sin, value=-1), torch.addcmul(a * sin, b, cos)]
    return torch.cat(turned, dim=-1).to(x.dtype)


def _added(x: Tensor, gate: Tensor | None, update: Tensor) -> Tensor:
    return x + update if gate is None else torch.addcmul(x, _spread(gate, x), update)


def _spread(by_group: Tensor, x: Tensor) -> Tensor:
    """Return the groups in a shape that broadcasts to the tokens."""
    groups = by_group.shape[1]
    tokens = x.shape[1]
    return by_group if groups in (1, tokens) else by_group.repeat_interleave(tokens // groups, dim=1)
