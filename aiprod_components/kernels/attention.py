"""Compute attention with the fastest backend that works on the device."""

from collections.abc import Callable
from functools import cache

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Bool, Float
from torch import Tensor

SHORT = 1024  # keys: up to this length two plain matrix products beat PyTorch's fused kernel on a CPU (by a quarter at 144, in bfloat16)
# Type of device -> its backends, the fastest first. The last one always works.
BACKENDS = {"cpu": ("matmul",), "cuda": ("xformers", "sdpa")}
PROBE = (1, 64, 2, 128)  # batch, tokens, heads, width of LTX-2's heads


@cache
def backend_for(device: torch.device, dtype: torch.dtype) -> str:
    """Return the first of the device's backends that works: `matmul`, `xformers`, or PyTorch's own `sdpa`."""
    *tried, last = BACKENDS.get(device.type, ("sdpa",))
    return next((name for name in tried if attends(_xformers_attention, device, dtype=dtype)), last)


def attends(attend: Callable[[Tensor, Tensor, Tensor], Tensor], device: torch.device, *, dtype: torch.dtype) -> bool:
    """Try a backend on a few tokens: a package that is installed may lack kernels for this GPU, dtype or version of CUDA."""
    q, k, v = torch.randn(3, *PROBE, generator=torch.Generator().manual_seed(0)).to(device, dtype)
    expected = _fused_attention(*(rearrange(part, "b s n d -> b n s d") for part in (q, k, v)), seen=None)
    try:
        with torch.inference_mode():
            attended = attend(q, k, v)
    # ValueError and TypeError: it does not support these tensors. OSError: it cannot load its libraries.
    except (RuntimeError, ImportError, OSError, ValueError, TypeError):
        return False
    return torch.allclose(attended, rearrange(expected, "b n s d -> b s n d"), rtol=0.05, atol=0.05)


def attention(
    q: Float[Tensor, "B Q N D"], k: Float[Tensor, "B K N D"], v: Float[Tensor, "B K N D"], *, mask: Bool[Tensor, "B K"] | None = None
) -> Float[Tensor, "B Q N D"]:
    """Compute scaled dot-product attention over B x tokens x heads x width. Keys where `mask` is False are ignored."""
    q, k = q.to(v.dtype), k.to(v.dtype)  # autocast leaves them in float32 after their norms
    backend = "sdpa" if torch.compiler.is_compiling() else backend_for(v.device, v.dtype)  # the compiler would trace the probe
    # Only its forward pass has been tried.
    if backend == "xformers" and mask is None and not torch.is_grad_enabled():
        return _xformers_attention(q, k, v)
    q, k, v = (rearrange(part, "b s n d -> b n s d") for part in (q, k, v))
    seen = None if mask is None else rearrange(mask, "b k -> b 1 1 k")
    attended = _matmul_attention(q, k, v, seen) if backend == "matmul" and k.shape[2] <= SHORT else _fused_attention(q, k, v, seen)
    return rearrange(attended, "b n s d -> b s n d")


def _xformers_attention(q: Tensor, k: Tensor, v: Tensor) -> Tensor:
    from xformers.ops import memory_efficient_attention  # pyright: ignore[reportMissingImports]  # optional

    return memory_efficient_attention(q, k, v)


def _matmul_attention(q: Tensor, k: Tensor, v: Tensor, seen: Tensor | None) -> Tensor:
    scores = (q * q.shape[-1] ** -0.5) @ rearrange(k, "b n s d -> b n d s")
    if seen is not None:
        scores = scores.masked_fill(~seen, float("-inf"))
    return scores.softmax(dim=-1).to(v.dtype) @ v


def _fused_attention(q: Tensor, k: Tensor, v: Tensor, seen: Tensor | None) -> Tensor:
    bias = None if seen is None else torch.zeros(seen.shape, dtype=q.dtype, device=q.device).masked_fill(~seen, float("-inf"))
    return F.scaled_dot_product_attention(q, k, v, attn_mask=bias)
