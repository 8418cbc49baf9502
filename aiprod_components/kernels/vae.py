"""Fuse the operations between the convolutions of Wan's VAE, on frames in channels-last layout.

Both kernels also add the bias of the preceding convolution. If cuDNN added that bias, it would need another pass over
the frames.
"""

import math

import torch
import torch.nn.functional as F
from jaxtyping import Float
from torch import Tensor

from aiprod_components.kernels.fused import DrawRandom, fused

MIN_NORM = 1e-12  # lower bound of the norm, as in `F.normalize`
TRIAL_WIDTH = 96  # channels of the trial inputs


# The `_*_trial` functions build the arguments on which the Triton kernels are checked against the PyTorch code below
# (see `fused.py`). `randn(*shape)` returns a random tensor. The frames are 3 pixels wide.
def _activation_trial(randn: DrawRandom, height: int) -> tuple[Tensor, ...]:
    """Return `x` (4 frames), `bias`, `gamma` and `past` (2 frames) for `activate_frames`."""
    return randn(4, height, 3, TRIAL_WIDTH), randn(TRIAL_WIDTH), randn(TRIAL_WIDTH), randn(2, height, 3, TRIAL_WIDTH)


def _shortcut_trial(randn: DrawRandom, height: int) -> tuple[Tensor, ...]:
    """Return `x`, `bias` and `shortcut` for `add_shortcut`."""
    return randn(4, height, 3, TRIAL_WIDTH), randn(TRIAL_WIDTH), randn(4, height, 3, TRIAL_WIDTH)


@fused("triton_vae", _activation_trial)
def activate_frames(
    x: Float[Tensor, "T H W C"], bias: Float[Tensor, "C"], gamma: Float[Tensor, "C"], past: Float[Tensor, "P H W C"]
) -> tuple[Float[Tensor, "J H W C"], Float[Tensor, "P H W C"]]:
    """Compute SiLU(RMSNorm(x + bias)), and append it to `past`, the frames that the next causal convolution has cached.

    `x` has T frames, and `past` has P frames. `gamma` is the norm's weight.
    Return the J = P + T joined frames, and a copy of the last P of them, which is `past` in the next call.
    """
    joined = x.new_empty(len(past) + len(x), *x.shape[1:])
    joined[: len(past)] = past
    new = joined[len(past) :]
    # Compute in FP32. If `x` is FP32 already, work directly in the result, which saves a temporary tensor.
    x_fp32 = torch.add(x, bias.float(), out=new if x.dtype == torch.float32 else None)
    x_fp32 *= math.sqrt(x.shape[-1]) / torch.linalg.vector_norm(x_fp32, dim=-1, keepdim=True).clamp_(min=MIN_NORM)
    x_fp32 *= gamma
    new.copy_(F.silu(x_fp32, inplace=True))
    return joined, joined[len(x) :].clone()


@fused("triton_vae", _shortcut_trial)
def add_shortcut(x: Float[Tensor, "T H W C"], bias: Float[Tensor, "C"], shortcut: Float[Tensor, "T H W C"]) -> Float[Tensor, "T H W C"]:
    """Return `x + bias + shortcut`. May overwrite `x`."""
    return x.copy_(x.float().add_(bias).add_(shortcut))
