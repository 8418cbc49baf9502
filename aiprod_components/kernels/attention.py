"""Compute attention with the fastest backend that works on the device."""

from collections.abc import Callable, Mapping
from functools import cache, partial
from importlib import import_module
from importlib.util import find_spec
from time import perf_counter
from typing import Any

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Bool, Float
from torch import Tensor

from aiprod_components.errors import ConfigError, UnsupportedOptionError
from aiprod_components.kernels.attention_backends import ATTENTIONS, NATIVE

# Up to this many keys, two plain matmuls are faster on a CPU than PyTorch's fused kernel. At 144 keys in BF16, they win by a quarter.
MAX_MATMUL_KEYS = 1024
OPTIONAL_BACKENDS = tuple(name for name in ATTENTIONS if name != NATIVE)  # backends that need an extra package
# The backends to time, by device type. The first is PyTorch's own, and always works. Lossy backends, which quantize
# their inputs, are left out.
BACKENDS = {"cpu": ("matmul",), "cuda": ("sdpa", *(name for name in OPTIONAL_BACKENDS if not ATTENTIONS[name].lossy))}
PROBE_SHAPE = (1, 64, 2, 128)  # shape for testing whether a backend works: batch, tokens, heads, head width (as in LTX-2)
TIMING_SHAPE = (1, 8192, 16, 128)  # shape for timing a backend; enough to fill a large GPU
TIMING_ROUNDS = 5  # timed runs of each backend; the fastest one counts
# A backend wins only if it takes less than this fraction of the best time so far, so that timing noise does not decide.
# Each rank and each replica chooses its own backend, and they should agree: backends round differently, and a replica
# may continue a request that another replica has begun.
MAX_TIME_RATIO = 0.8

Attend = Callable[[Tensor, Tensor, Tensor], Tensor]  # takes queries, keys and values, each batch x tokens x heads x width


@cache
def backend_for(device: torch.device, dtype: torch.dtype, head_width: int = PROBE_SHAPE[-1]) -> str:
    """Return the fastest backend for this device, dtype and head width: PyTorch's `matmul` or `sdpa`, or one of `OPTIONAL_BACKENDS`."""
    native, *package_names = _backends_of(device)
    packages = {name: partial(attend_with, name) for name in package_names}
    working = {name: attend for name, attend in packages.items() if backend_works(attend, device, dtype=dtype, head_width=head_width)}
    return fastest({native: _native_attention, **working}, device, dtype=dtype)


def named_backend(option: str, device: torch.device, *, dtype: torch.dtype, head_width: int) -> str:
    """Return the backend that the config option `attention` names. Raises ConfigError if it does not work on the device."""
    if option == NATIVE:
        return _backends_of(device)[0]
    if not backend_works(partial(attend_with, option), device, dtype=dtype, head_width=head_width):
        raise unusable_backend(option, device)
    return option


def _backends_of(device: torch.device) -> tuple[str, ...]:
    return BACKENDS.get(device.type, ("sdpa",))


def unusable_backend(option: str, device: torch.device) -> ConfigError:
    """Return the error for a backend that is not installed, or does not work on the device."""
    backend = ATTENTIONS[option]
    if find_spec(backend.module.partition(".")[0]) is None or find_spec(backend.module) is None:
        return UnsupportedOptionError(f"attention {option} is not installed; install {backend.package}, or leave attention out")
    way_out = f"install a build of {backend.package} for this GPU and torch {torch.__version__}, or leave attention out"
    return ConfigError(f"attention {option} is installed, but does not work on {device}; {way_out}")


def fastest(backends: Mapping[str, Attend], device: torch.device, *, dtype: torch.dtype) -> str:
    """Time the backends that work, and return the first unless a later one is clearly faster. The first must work everywhere."""
    best, *others = backends
    if not (working := [name for name in others if backend_works(backends[name], device, dtype=dtype)]):
        return best
    seconds = time_backends({name: backends[name] for name in (best, *working)}, device, dtype=dtype)
    for name in working:
        if seconds[name] < MAX_TIME_RATIO * seconds[best]:
            best = name
    return best


@torch.inference_mode()
def time_backends(backends: Mapping[str, Attend], device: torch.device, *, dtype: torch.dtype) -> dict[str, float]:
    """Return each backend's shortest time in seconds. Runs are interleaved, so that other work on the device slows all alike."""
    q, k, v = torch.randn(3, *TIMING_SHAPE, generator=torch.Generator().manual_seed(0)).to(device, dtype)

    def seconds(attend: Attend) -> float:
        started = perf_counter()
        attend(q, k, v)[0, 0, 0, 0].item()  # waits for the device
        return perf_counter() - started

    rounds = [{name: seconds(attend) for name, attend in backends.items()} for _ in range(TIMING_ROUNDS)]
    return {name: min(each[name] for each in rounds) for name in backends}


def backend_works(attend: Attend, device: torch.device, *, dtype: torch.dtype, head_width: int = PROBE_SHAPE[-1]) -> bool:
    """Try a backend on a few tokens: a package that is installed may lack kernels for this GPU, dtype or version of CUDA."""
    q, k, v = torch.randn(3, *PROBE_SHAPE[:-1], head_width, generator=torch.Generator().manual_seed(0)).to(device, dtype)
    try:
        with torch.inference_mode():
            attended = attend(q, k, v)
    # Packages and their compilers raise whatever they like. For a package that is missing, diffusers calls None.
    except Exception:  # noqa: BLE001
        return False
    return torch.allclose(attended, _native_attention(q, k, v), rtol=0.05, atol=0.05)


def attention(
    q: Float[Tensor, "B Q N D"],
    k: Float[Tensor, "B K N D"],
    v: Float[Tensor, "B K N D"],
    *,
    mask: Bool[Tensor, "B K"] | None = None,
    backend: str | None = None,
) -> Float[Tensor, "B Q N D"]:
    """Compute scaled dot-product attention over B x tokens x heads x width. Keys where `mask` is False are ignored.

    Without a `backend`, the fastest is used. Calls with a mask or with gradients always use PyTorch's attention,
    because the other backends are checked only on plain forward passes.
    """
    q, k = q.to(v.dtype), k.to(v.dtype)  # autocast leaves them in float32 after their norms
    if backend is None:  # the compiler would trace the probe
        backend = "sdpa" if torch.compiler.is_compiling() else backend_for(v.device, v.dtype, v.shape[-1])
    if backend in OPTIONAL_BACKENDS and mask is None and not torch.is_grad_enabled():
        attend: Any = torch.compiler.disable(attend_with) if torch.compiler.is_compiling() else attend_with
        return attend(backend, q, k, v)
    q, k, v = (rearrange(part, "b s n d -> b n s d") for part in (q, k, v))
    seen = None if mask is None else rearrange(mask, "b k -> b 1 1 k")
    attended = (
        _matmul_attention(q, k, v, seen) if backend == "matmul" and k.shape[2] <= MAX_MATMUL_KEYS else _fused_attention(q, k, v, seen)
    )
    return rearrange(attended, "b n s d -> b s n d")


def _native_attention(q: Tensor, k: Tensor, v: Tensor) -> Tensor:
    q, k, v = (rearrange(part, "b s n d -> b n s d") for part in (q, k, v))
    return rearrange(_fused_attention(q, k, v, seen=None), "b n s d -> b s n d")


def attend_with(name: str, q: Tensor, k: Tensor, v: Tensor) -> Tensor:
    """Call one of `OPTIONAL_BACKENDS` itself, since diffusers may not be installed. Raises ImportError where the package is missing."""
    if name == "xformers":
        return import_module("xformers.ops").memory_efficient_attention(q, k, v)
    package = import_module(ATTENTIONS[name].module)
    q, k, v = (part.contiguous() for part in (q, k, v))
    made = package.sageattn(q, k, v, tensor_layout="NHD") if name == "sage" else package.flash_attn_func(q, k, v)
    return made[0] if isinstance(made, tuple) else made


def _matmul_attention(q: Tensor, k: Tensor, v: Tensor, seen: Tensor | None) -> Tensor:
    scores = (q * q.shape[-1] ** -0.5) @ rearrange(k, "b n s d -> b n d s")
    if seen is not None:
        scores = scores.masked_fill(~seen, float("-inf"))
    return scores.softmax(dim=-1).to(v.dtype) @ v


def _fused_attention(q: Tensor, k: Tensor, v: Tensor, seen: Tensor | None) -> Tensor:
    bias = None if seen is None else torch.zeros(seen.shape, dtype=q.dtype, device=q.device).masked_fill(~seen, float("-inf"))
    return F.scaled_dot_product_attention(q, k, v, attn_mask=bias)
