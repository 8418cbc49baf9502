"""Speed up the transformer blocks of Wan, LTX-2 and MiniMax-H3 by fusing the small operations between their matmuls.

Those operations are norms, gates and RoPE rotations. Each function here runs a sequence of them as one FP32 kernel.

The blocks modulate tokens with a gate, a shift and a scale, which depend on the noise level. Tokens with the same
noise level form a group, so these three tensors have the shape batch x groups x width. By default, the groups are
equally long runs of consecutive tokens. Alternatively, the argument `groups` gives each token's group index, and
the whole batch shares the groups.

The `_*_trial` functions build the inputs on which each Triton kernel is checked against its PyTorch form (see
`fused.py`). In them, `randn(*shape)` returns a random tensor.
"""

from functools import partial
from typing import Any, Literal, NamedTuple

import torch
import torch.nn.functional as F
from jaxtyping import Float, Int
from torch import Tensor

from aiprod_components.kernels.fused import DrawRandom, fused

Tokens = Float[Tensor, "B N W"]  # batch x tokens x width
ByGroup = Float[Tensor, "#B _ W"]  # batch (or 1) x groups x width
Groups = Int[Tensor, " N"]  # each token's group index

TRITON_MODULE = "triton_tokens"  # the module that has the Triton kernels
# The head count, head width and token width of the trial inputs, as in Wan 1.3B.
HEADS = 12
HEAD_WIDTH = 128
WIDTH = HEADS * HEAD_WIDTH


class Norm(NamedTuple):
    """The parameters of a modulated norm: `normalized tokens * weight * (1 + scale) + shift`."""

    kind: Literal["layer", "rms", "none"]
    epsilon: float = 0.0
    weight: Tensor | None = None
    shift: Tensor | None = None
    scale: Tensor | None = None


class Angles(NamedTuple):
    """The cosines and sines of RoPE, as batch x tokens x heads x half a head's width. Batch and heads may be 1."""

    cos: Tensor
    sin: Tensor
    is_interleaved: bool  # whether a channel is rotated with its neighbour, rather than with the channel half a head away


def _norm_trial(kind: Any, randn: DrawRandom, tokens: int) -> tuple[Any, ...]:
    """Return tokens and a `Norm` of this kind. The tokens' mean is 1, because at a mean of 0 LayerNorm equals RMSNorm."""
    # The sizes are: a batch of 2, 2 groups, and one slice each for shift and scale.
    shift, scale = randn(2, 2, 2, WIDTH).unbind(dim=2)
    return randn(2, tokens, WIDTH) + 1, Norm(kind, 1e-6, randn(WIDTH), shift, scale)


def _add_trial(randn: DrawRandom, tokens: int) -> tuple[Any, ...]:
    """Return `x`, `update` and `gate` for `add_gated`, with a batch of 2 and one group."""
    return randn(2, tokens, WIDTH), randn(2, tokens, WIDTH), randn(2, 1, WIDTH)


def _add_norm_trial(kind: Any, randn: DrawRandom, tokens: int) -> tuple[Any, ...]:
    """Return `x`, `update`, `gate` and `norm` for `add_and_normalize`."""
    return *_add_trial(randn, tokens), _norm_trial(kind, randn, tokens)[1]


def _numbered_trial(randn: DrawRandom, tokens: int) -> tuple[Any, ...]:
    """Return arguments for `add_and_normalize` in which `groups` assigns the tokens to three groups."""
    x, update, _ = _add_trial(randn, tokens)
    gate, shift, scale = randn(1, 3, 3, WIDTH).unbind(dim=2)
    groups = torch.arange(tokens, device=x.device) % 3
    return x, update, gate, Norm("rms", 1e-6, randn(WIDTH), shift, scale), groups


def _rotation_trial(randn: DrawRandom, tokens: int, *, is_interleaved: bool) -> tuple[Any, ...]:
    sizes = (1, tokens, 1) if is_interleaved else (2, tokens, HEADS)
    angles = randn(*sizes, HEAD_WIDTH // 2).float()
    return randn(2, tokens, WIDTH), randn(WIDTH), 1e-6, Angles(angles.cos(), angles.sin(), is_interleaved)


def _heads_trial(randn: DrawRandom, tokens: int) -> tuple[Any, ...]:
    angles = randn(tokens, 3 * HEAD_WIDTH // 8).float()
    return randn(2, tokens, HEADS, HEAD_WIDTH), randn(HEAD_WIDTH), 1e-6, angles.cos(), angles.sin()


def _swiglu_trial(randn: DrawRandom, tokens: int) -> tuple[Any, ...]:
    return (randn(2, tokens, 2 * WIDTH),)


def _gate_trial(randn: DrawRandom, tokens: int) -> tuple[Any, ...]:
    return randn(2, tokens, HEADS, HEAD_WIDTH), randn(2, tokens, HEADS)


@fused(TRITON_MODULE, *(partial(_norm_trial, kind) for kind in ("layer", "rms", "none")))
def normalize(x: Tokens, norm: Norm, groups: Groups | None = None) -> Tokens:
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
        shift = _by_run(norm.shift.float(), groups)
        runs = made.unflatten(1, (shift.shape[1], -1))
        made = runs + shift if norm.scale is None else torch.addcmul(shift, runs, _by_run(1 + norm.scale.float(), groups))
    return made.reshape(x.shape).to(x.dtype)


@fused(TRITON_MODULE, _add_trial)
def add_gated(x: Tokens, update: Tokens, gate: ByGroup | None, groups: Groups | None = None) -> Tokens:
    """Return `x + gate * update`."""
    if gate is None:
        return x + update
    gates = _by_run(gate, groups)
    runs = (gates.shape[1], -1)
    made = torch.addcmul(x.unflatten(1, runs), update.unflatten(1, runs), gates)
    return made.flatten(1, 2).to(x.dtype)


@fused(TRITON_MODULE, *(partial(_add_norm_trial, kind) for kind in ("layer", "rms")), _numbered_trial)
def add_and_normalize(x: Tokens, update: Tokens, gate: ByGroup | None, norm: Norm, groups: Groups | None = None) -> tuple[Tokens, Tokens]:
    """Return `x + gate * update`, and its normalized form."""
    total = add_gated.plain(x, update, gate, groups)
    return total, normalize.plain(total, norm, groups)


@fused(TRITON_MODULE, *(partial(_rotation_trial, is_interleaved=each) for each in (True, False)))
def normalize_and_rotate(x: Tokens, weight: Tensor, epsilon: float, angles: Angles) -> Tokens:
    """Normalize queries or keys across all heads, and rotate each head by the token's position."""
    cos = angles.cos.float()
    sin = angles.sin.float()
    half = cos.shape[-1]
    sizes, pair = ((-1, half, 2), -1) if angles.is_interleaved else ((-1, 2, half), -2)
    a, b = _rms_norm(x.float(), weight.float(), epsilon).unflatten(-1, sizes).unbind(pair)
    turned = [torch.addcmul(a * cos, b, sin, value=-1), torch.addcmul(a * sin, b, cos)]
    return torch.stack(turned, dim=pair).flatten(2).to(x.dtype)


@fused(TRITON_MODULE, _heads_trial)
def normalize_heads_and_rotate(
    x: Float[Tensor, "B N H D"], weight: Float[Tensor, " D"], epsilon: float, cos: Float[Tensor, "N A"], sin: Float[Tensor, "N A"]
) -> Float[Tensor, "B N H D"]:
    """Normalize each head by itself. Its first A channels rotate with the next A, and the others stay."""
    half = cos.shape[-1]
    cos = cos[:, None].float()
    sin = sin[:, None].float()
    a, b, rest = _rms_norm(x.float(), weight.float(), epsilon).tensor_split([half, 2 * half], dim=-1)
    turned = [torch.addcmul(a * cos, b, sin, value=-1), torch.addcmul(a * sin, b, cos)]
    return torch.cat([*turned, rest], dim=-1).to(x.dtype)


@fused(TRITON_MODULE, _swiglu_trial)
def swiglu(x: Float[Tensor, "B N W"]) -> Float[Tensor, "B N W//2"]:
    """Multiply the first half of each token by the SiLU of its second half."""
    values, gates = x.chunk(2, dim=-1)
    return values * F.silu(gates)


@fused(TRITON_MODULE, _gate_trial)
def gate_heads(x: Float[Tensor, "B N H D"], logits: Float[Tensor, "B N H"]) -> Float[Tensor, "B N H D"]:
    """Weight each head of each token by a factor between 0 and 2."""
    return x * (2 * torch.sigmoid(logits))[..., None]


def _by_run(by_group: Tensor, groups: Tensor | None) -> Tensor:
    """Return a row for each run of tokens, with an axis for those. With `groups`, each token is a run."""
    return (by_group if groups is None else by_group.index_select(1, groups))[:, :, None]


def _rms_norm(x: Tensor, weight: Tensor | None, epsilon: float) -> Tensor:
    length = torch.linalg.vector_norm(x, dim=-1, keepdim=True)  # `F.rms_norm` writes all squares out on a CPU
    made = x * torch.rsqrt(length.square() / x.shape[-1] + epsilon)
    return made if weight is None else made * weight
