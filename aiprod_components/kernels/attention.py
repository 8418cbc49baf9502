"""Compute attention with the fastest backend that works on the device."""

from collections.abc import Callable, Mapping
from functools import cache
from time import perf_counter

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Bool, Float
from torch import Tensor

SHORT = 1024  # keys: up to this length two plain matrix products beat PyTorch's fused kernel on a CPU (by a quarter at 144, in bfloat16)
# Type of device -> its backends. The first one always works.
BACKENDS = {"cpu": ("matmul",), "cuda": ("sdpa", "xformers")}
PROBE = (1, 64, 2, 128)  # batch, tokens, heads, width of LTX-2's heads
TIMED = (1, 8192, 16, 128)  # enough to fill a large card
ROUNDS = 5
# The share of the best time so far that a backend must stay below. Backends differ in their last bits, so noise must not decide: the ranks
# of a replica, and the replica that resumes a request, each choose for themselves.
MARGIN = 0.8

Attend = Callable[[Tensor, Tensor, Tensor], Tensor]  # over B x tokens x heads x width


@cache
def backend_for(device: torch.device, dtype: torch.dtype) -> str:
    """Return the fastest of the device's backends: `matmul`, `xformers`, or PyTorch's own `sdpa`."""
    names = BACKENDS.get(device.type, ("sdpa",))
    return fastest({name: _xformers_attention if name == "xformers" else _own_attention for name in names}, device, dtype=dtype)


def fastest(backends: Mapping[str, Attend], device: torch.device, *, dtype: torch.dtype) -> str:
    """Time the backends that work, and return the first unless a later one is clearly faster. The first must work everywhere."""
    best, *others = backends
    if not (working := [name for name in others if attends(backends[name], device, dtype=dtype)]):
        return best
    seconds = time_backends({name: backends[name] for name in (best, *working)}, device, dtype=dtype)
    for name in working:
        if seconds[name] < MARGIN * seconds[best]:
            best = name
    return best


@torch.inference_mode()
def time_backends(backends: Mapping[str, Attend], device: torch.device, *, dtype: torch.dtype) -> dict[str, float]:
    """Return the shortest seconds of each backend. They take turns, so that other work on the device slows all alike."""
    q, k, v = torch.randn(3, *TIMED, generator=torch.Generator().manual_seed(0)).to(device, dtype)

    def seconds(attend: Attend) -> float:
        started = perf_counter()
        attend(q, k, v)[0, 0, 0, 0].item()  # waits for the device
        return perf_counter() - started

    rounds = [{name: seconds(attend) for name, attend in backends.items()} for _ in range(ROUNDS)]
    return {name: min(each[name] for each in rounds) for name in backends}


def attends(attend: Attend, device: torch.device, *, dtype: torch.dtype) -> bool:
    """Try a backend on a few tokens: a package that is installed may lack kernels for this GPU, dtype or version of CUDA."""
    q, k, v = torch.randn(3, *PROBE, generator=torch.Generator().manual_seed(0)).to(device, dtype)
    try:
        with torch.inference_mode():
            attended = attend(q, k, v)
    # Packages and their compilers raise whatever they like. For a package that is missing, diffusers calls None.
    except Exception:  # noqa: BLE001
        return False
    return torch.allclose(attended, _own_attention(q, k, v), rtol=0.05, atol=0.05)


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


def _own_attention(q: Tensor, k: Tensor, v: Tensor) -> Tensor:
    q, k, v = (rearrange(part, "b s n d -> b n s d") for part in (q, k, v))
    return rearrange(_fused_attention(q, k, v, seen=None), "b n s d -> b s n d")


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
