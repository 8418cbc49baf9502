"""The small operations between a block's matrix products, each in one kernel where the device has Triton.

Their plain forms read and write the tokens several times. Every function is its plain form where gradients are needed, on a CPU, and where
Triton's kernel does not work, which is tried once for each kind of device and numbers.
"""

from collections.abc import Callable
from functools import cache
from importlib.util import find_spec
from typing import Any

import torch
import torch.nn.functional as F
from jaxtyping import Float
from torch import Tensor

Rotation = tuple[Tensor, Tensor]  # cosines and sines, B x 1 x tokens x half a head's width
WITH_TRITON = ("cuda",)  # types of devices
TRIAL = (2, 3, 4, 5, 16)  # queries and keys, batch, heads, tokens, width of a head


def plain_norm(x: Tensor) -> Tensor:
    return F.layer_norm(x, x.shape[-1:])


def rms_norm(x: Tensor, weight: Tensor) -> Tensor:
    """What `nn.RMSNorm` computes, in half the time on a CPU."""
    x = x.float()
    length = torch.linalg.vector_norm(x, dim=-1, keepdim=True)
    return x * torch.rsqrt(length.square() / x.shape[-1] + torch.finfo(x.dtype).eps) * weight


def modulated(x: Float[Tensor, "B N W"], shift: Float[Tensor, "B #N W"], scale: Float[Tensor, "B #N W"]) -> Float[Tensor, "B N W"]:
    """Normalize each token, then scale and shift it."""
    return _fused("modulated", x)(x, shift, scale)


def rotated(x: Float[Tensor, "P B H N D"], weights: Float[Tensor, "P D"], rotation: Rotation) -> Float[Tensor, "P B H N D"]:
    """Normalize queries and keys, each with weights of its own, and turn them by their positions."""
    return _fused("rotated", x)(x, weights, *rotation)


def ended(
    x: Float[Tensor, "B N W"], h: Float[Tensor, "B N W"], gate: Float[Tensor, "B #N W"], update: Float[Tensor, "B N W"], skip: float
) -> Float[Tensor, "B N W"]:
    """Add a block's last update to `h`, which has the block's input `x` in it, and weight that by `skip`."""
    return _fused("ended", x)(x, h, gate, update, skip)


def _plain_modulated(x: Tensor, shift: Tensor, scale: Tensor) -> Tensor:
    return torch.addcmul(shift, plain_norm(x), 1 + scale)


def _plain_rotated(x: Tensor, weights: Tensor, cos: Tensor, sin: Tensor) -> Tensor:
    x = rms_norm(x, weights[:, None, None, None])
    cos, sin = cos.to(x.dtype), sin.to(x.dtype)
    a, b = x.chunk(2, dim=-1)
    return torch.cat([torch.addcmul(a * cos, b, sin, value=-1), torch.addcmul(a * sin, b, cos)], dim=-1)


def _plain_ended(x: Tensor, h: Tensor, gate: Tensor, update: Tensor, skip: float) -> Tensor:
    return torch.add(torch.addcmul(h, gate, update), x, alpha=skip - 1)


Form = Callable[..., Tensor]
PLAIN: dict[str, Form] = {"modulated": _plain_modulated, "rotated": _plain_rotated, "ended": _plain_ended}


def _fused(name: str, x: Tensor) -> Form:
    """Return the kernel of this name if it can be used, or else the plain form."""
    if torch.compiler.is_compiling():  # which fuses the plain form itself
        return PLAIN[name]
    is_used = x.device.type in WITH_TRITON and not torch.is_grad_enabled() and works(name, x.device, x.dtype)
    return kernel(name) if is_used else PLAIN[name]


def kernel(name: str) -> Form:
    """Return a function's form in Triton. Raises ImportError where that is missing."""
    from aiprod_components.kernels import triton_blocks

    return getattr(triton_blocks, name)


@cache
def works(name: str, device: torch.device, dtype: torch.dtype) -> bool:
    """Try a kernel beside its plain form: Triton may be missing, or lack the device or its compiler."""
    if find_spec("triton") is None:
        return False
    given = trial_of(name, torch.randn(TRIAL, generator=torch.Generator().manual_seed(0)).to(device, dtype))
    try:
        with torch.no_grad():
            return torch.allclose(kernel(name)(*given).float(), PLAIN[name](*given).float(), rtol=0.02, atol=0.02)
    # A compiler that fails raises whatever it likes.
    except Exception:  # noqa: BLE001
        return False


def trial_of(name: str, x: Float[Tensor, "P B H N D"]) -> tuple[Any, ...]:
    """Return arguments for one of the functions, made of these numbers."""
    tokens = x[0].transpose(1, 2).flatten(2)
    return {
        "modulated": (tokens, tokens.flip(1), tokens.flip(0)),
        "rotated": (x, x[:, 0, 0, 0], x[0, :, :1, :, ::2].cos(), x[0, :, :1, :, ::2].sin()),
        "ended": (tokens, tokens.flip(1), tokens.flip(0), tokens.flip(2), 0.9),
    }[name]
