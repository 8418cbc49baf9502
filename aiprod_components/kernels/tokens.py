"""What the blocks of Wan and LTX-2 do to their tokens between two matrix products, each as one kernel. All compute in float32.

A gate, shift or scale has the shape batch x groups x width. The groups are equally long runs of tokens with one noise level.
"""

from functools import partial
from typing import Any, Literal, NamedTuple

import torch
import torch.nn.functional as F
from jaxtyping import Float
from torch import Tensor

from aiprod_components.kernels.fused import Noise, fused

Tokens = Float[Tensor, "B N W"]
ByGroup = Float[Tensor, "#B _ W"]

TRITON = "triton_tokens"
HEADS = 12  # of trials, as in Wan 1.3B
HEAD = 128
WIDTH = HEADS * HEAD


class Norm(NamedTuple):
    """Stands for `normalized tokens * weight * (1 + scale) + shift`."""

    kind: Literal["layer", "rms", "none"]
    epsilon: float = 0.0
    weight: Tensor | None = None
    shift: Tensor | None = None
    scale: Tensor | None = None


class Angles(NamedTuple):
    """Cosines and sines, as batch x tokens x heads x half a head's width. Batch and heads may be 1."""

    cos: Tensor
    sin: Tensor
    is_interleaved: bool  # a channel turns with its neighbour, and else with the one half a head away


def _norm_trial(kind: Any, noise: Noise, tokens: int) -> tuple[Any, ...]:
    shift, scale = noise(2, 2, 2, WIDTH).unbind(dim=2)
    return noise(2, tokens, WIDTH) + 1, Norm(kind, 1e-6, noise(WIDTH), shift, scale)


def _add_trial(noise: Noise, tokens: int) -> tuple[Any, ...]:
    return noise(2, tokens, WIDTH), noise(2, tokens, WIDTH), noise(2, 1, WIDTH)


def _add_norm_trial(kind: Any, noise: Noise, tokens: int) -> tuple[Any, ...]:
    return *_add_trial(noise, tokens), _norm_trial(kind, noise, tokens)[1]


def _rotation_trial(noise: Noise, tokens: int, *, is_interleaved: bool) -> tuple[Any, ...]:
    sizes = (1, tokens, 1) if is_interleaved else (2, tokens, HEADS)
    angles = noise(*sizes, HEAD // 2).float()
    return noise(2, tokens, WIDTH), noise(WIDTH), 1e-6, Angles(angles.cos(), angles.sin(), is_interleaved)


def _gate_trial(noise: Noise, tokens: int) -> tuple[Any, ...]:
    return noise(2, tokens, HEADS, HEAD), noise(2, tokens, HEADS)


@fused(TRITON, *(partial(_norm_trial, kind) for kind in ("layer", "rms", "none")))
def normalize(x: Tokens, norm: Norm) -> Tokens:
    """Normalize each token, then scale and shift it."""
    made = x.float()
    weight = None if norm.weight is None else norm.weight.float()
    if norm.kind == "layer":
        made = F.layer_norm(made, x.shape[-1:], weight, eps=norm.epsilon)
    elif norm.kind == "rms":
        made = _rms_norm(made, weight, norm.epsilon)
    elif weight is not None:
        made = made * weight
    if norm.shift is not None:
        groups = made.unflatten(1, (norm.shift.shape[1], -1))
        shift = norm.shift[:, :, None].float()
        made = groups + shift if norm.scale is None else torch.addcmul(shift, groups, 1 + norm.scale[:, :, None].float())
    return made.reshape(x.shape).to(x.dtype)


@fused(TRITON, _add_trial)
def add_gated(x: Tokens, update: Tokens, gate: ByGroup | None) -> Tokens:
    """Return `x + gate * update`."""
    if gate is None:
        return x + update
    groups = (gate.shape[1], -1)
    made = torch.addcmul(x.unflatten(1, groups), update.unflatten(1, groups), gate[:, :, None])
    return made.flatten(1, 2).to(x.dtype)


@fused(TRITON, *(partial(_add_norm_trial, kind) for kind in ("layer", "rms")))
def add_and_normalize(x: Tokens, update: Tokens, gate: ByGroup | None, norm: Norm) -> tuple[Tokens, Tokens]:
    """Return `x + gate * update`, and its normalized form."""
    total = add_gated.plain(x, update, gate)
    return total, normalize.plain(total, norm)


@fused(TRITON, *(partial(_rotation_trial, is_interleaved=each) for each in (True, False)))
def normalize_and_rotate(x: Tokens, weight: Tensor, epsilon: float, angles: Angles) -> Tokens:
    """Normalize queries or keys across all heads, and turn each head by the token's position."""
    cos = angles.cos.float()
    sin = angles.sin.float()
    half = cos.shape[-1]
    sizes, pair = ((-1, half, 2), -1) if angles.is_interleaved else ((-1, 2, half), -2)
    a, b = _rms_norm(x.float(), weight.float(), epsilon).unflatten(-1, sizes).unbind(pair)
    turned = [torch.addcmul(a * cos, b, sin, value=-1), torch.addcmul(a * sin, b, cos)]
    return torch.stack(turned, dim=pair).flatten(2).to(x.dtype)


@fused(TRITON, _gate_trial)
def gate_heads(x: Float[Tensor, "B N H D"], logits: Float[Tensor, "B N H"]) -> Float[Tensor, "B N H D"]:
    """Weight each head of each token by a factor between 0 and 2."""
    return x * (2 * torch.sigmoid(logits))[..., None]


def _rms_norm(x: Tensor, weight: Tensor | None, epsilon: float) -> Tensor:
    length = torch.linalg.vector_norm(x, dim=-1, keepdim=True)  # `F.rms_norm` writes all squares out on a CPU
    made = x * torch.rsqrt(length.square() / x.shape[-1] + epsilon)
    return made if weight is None else made * weight
