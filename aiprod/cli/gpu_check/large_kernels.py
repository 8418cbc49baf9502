"""Check the Triton kernels on tensors of the real models' sizes, and on tensors whose offsets need 64 bits.

The plain PyTorch reference would not fit on most GPUs at these sizes. The kernels compute each token independently, so only a few evenly
spaced tokens are compared.
"""

import math
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from importlib.util import find_spec
from typing import Any

import torch
from torch import Tensor

from aiprod.cli.gpu_check.context import CannotRunError, CheckContext
from aiprod.cli.gpu_check.measurements import Findings, MeasuringCheck, half_precision_dtype, require_free_memory, rounded, time_call
from aiprod_components.extras import install_command
from aiprod_components.kernels import float8, fused, tokens, vae
from aiprod_components.kernels.fused import DrawRandom, Trial
from aiprod_components.kernels.tokens import Angles, Norm

AnyKernel = fused.Kernel[..., Any]
Arguments = tuple[Any, ...]
# A case is a pair: a function that builds a kernel's arguments, and the number of tokens to build them for.
# No other dimension of the arguments may have that size, because `take_samples` finds the token dimension by its size.
Case = tuple[Trial, int]

# The message for skipping an FP8 check on a GPU that lacks FP8 matmul with row-wise scales. An H100 has that feature.
NO_FLOAT8_REASON = "this device lacks FP8 matmul with row-wise scales, which an H100 has"
# `take_samples` cuts a tensor's tokens into this many equal parts, and the last token of each part is compared.
# So every case's token count must be a multiple of this number. If a kernel splits the tokens into equally long
# groups with a scale each, every group must consist of whole parts.
COMPARED_TOKENS = 16
OVERFLOW_ELEMENTS = 1.1 * 2**31  # elements in a kernel's first argument, so that 32-bit offsets overflow
MEMORY_HEADROOM = 1.2  # free bytes needed per byte of arguments and results
TIMING_SECONDS = 0.1  # seconds for which each kernel is timed
TOLERANCE_16_BIT = 0.02  # tolerated relative error with 16-bit floats; a wrong kernel is off by about 1
TOLERANCE_FP8 = 0.07  # the same with FP8
HEAD_DIM = 128  # channels per attention head
NORM_EPSILON = 1e-6
# Each model's number of attention heads, and the tokens of its default video.
HEADS_AND_TOKENS = {"Wan 5B": (24, 27_280), "Wan 14B": (40, 75_600), "LTX-2": (32, 24_576)}
FEED_FORWARD_WIDTHS = {"Wan 5B": 14_336, "Wan 14B": 13_824, "LTX-2": 16_384}  # hidden widths
# The sizes of MiniMax-H3.
H3_TOKENS = 37_760
H3_WIDTH = 5376
H3_GROUPS = 9  # groups of tokens; the tokens of a group share their modulation (gate, shift and scale)
H3_HEADS = 56
H3_ROTARY_ANGLES = 48  # per token
H3_FEED_FORWARD_WIDTH = 14_336
# The height, width and channels of activations in Wan's VAE decoders. For these kernels, the height serves as the token count.
DECODER_FRAME_SHAPES = {"Wan 5B, 256 channels": (352, 640, 256), "Wan 5B, 512 channels": (352, 640, 512), "Wan 14B": (720, 1280, 96)}


# Each function below builds random arguments for one kernel. `noise(*shape)` returns a random tensor.
def _norm(model: str, noise: DrawRandom, token_count: int) -> Arguments:
    width = HEAD_DIM * HEADS_AND_TOKENS[model][0]
    kind = "rms" if model == "LTX-2" else "layer"
    # The tokens, and a norm without a weight but with a shift and a scale.
    return noise(1, token_count, width), Norm(kind, NORM_EPSILON, None, noise(1, 1, width), noise(1, 1, width))


def _sum(model: str, noise: DrawRandom, token_count: int) -> Arguments:
    width = HEAD_DIM * HEADS_AND_TOKENS[model][0]
    # `x`, `update` and `gate`, for x + gate * update.
    return noise(1, token_count, width), noise(1, token_count, width), noise(1, 1, width)


def _sum_and_norm(model: str, noise: DrawRandom, token_count: int) -> Arguments:
    _, norm = _norm(model, noise, 1)
    return *_sum(model, noise, token_count), norm


def _rotation(model: str, noise: DrawRandom, token_count: int) -> Arguments:
    heads, _ = HEADS_AND_TOKENS[model]
    is_interleaved = model != "LTX-2"
    angles = noise(1, token_count, 1 if is_interleaved else heads, HEAD_DIM // 2).float()
    return (
        noise(1, token_count, heads * HEAD_DIM),
        noise(heads * HEAD_DIM),
        NORM_EPSILON,
        Angles(angles.cos(), angles.sin(), is_interleaved),
    )


def _gates(model: str, noise: DrawRandom, token_count: int) -> Arguments:
    heads, _ = HEADS_AND_TOKENS[model]
    return noise(1, token_count, heads, HEAD_DIM), noise(1, token_count, heads)


def _numbered_sum_and_norm(noise: DrawRandom, token_count: int) -> Arguments:
    x = noise(1, token_count, H3_WIDTH)
    gate, shift, scale = noise(1, H3_GROUPS, 3, H3_WIDTH).unbind(dim=2)
    groups = torch.arange(token_count, device=x.device) % H3_GROUPS
    return x, noise(1, token_count, H3_WIDTH), gate, Norm("rms", NORM_EPSILON, noise(H3_WIDTH), shift, scale), groups


def _rotated_heads(noise: DrawRandom, token_count: int) -> Arguments:
    angles = noise(token_count, H3_ROTARY_ANGLES).float()
    return noise(1, token_count, H3_HEADS, HEAD_DIM), noise(HEAD_DIM), NORM_EPSILON, angles.cos(), angles.sin()


def _gated_rows(noise: DrawRandom, token_count: int) -> Arguments:
    return (noise(1, token_count, 2 * H3_FEED_FORWARD_WIDTH),)


def _rows(model: str, noise: DrawRandom, token_count: int) -> Arguments:
    return (noise(token_count, FEED_FORWARD_WIDTHS[model]),)


def _activation(decoder: str, noise: DrawRandom, height: int) -> Arguments:
    _, width, channels = DECODER_FRAME_SHAPES[decoder]
    return noise(4, height, width, channels), noise(channels), noise(channels), noise(2, height, width, channels)


def _shortcut(decoder: str, noise: DrawRandom, height: int) -> Arguments:
    _, width, channels = DECODER_FRAME_SHAPES[decoder]
    return noise(4, height, width, channels), noise(channels), noise(4, height, width, channels)


def _in_transformers(arguments: Callable[[str, DrawRandom, int], Arguments]) -> dict[str, Case]:
    return {model: (partial(arguments, model), token_count) for model, (_, token_count) in HEADS_AND_TOKENS.items()}


def _in_decoders(arguments: Callable[[str, DrawRandom, int], Arguments]) -> dict[str, Case]:
    return {decoder: (partial(arguments, decoder), height) for decoder, (height, _, _) in DECODER_FRAME_SHAPES.items()}


# The kernels of AIPROD v2 are missing, since their own trials have its true widths.
TRUE_WIDTHS: Mapping[AnyKernel, Mapping[str, Case]] = {
    tokens.normalize: _in_transformers(_norm),
    tokens.add_gated: _in_transformers(_sum),
    tokens.add_and_normalize: _in_transformers(_sum_and_norm) | {"H3": (_numbered_sum_and_norm, H3_TOKENS)},
    tokens.normalize_and_rotate: _in_transformers(_rotation),
    tokens.normalize_heads_and_rotate: {"H3": (_rotated_heads, H3_TOKENS)},
    tokens.swiglu: {"H3": (_gated_rows, H3_TOKENS)},
    tokens.gate_heads: _in_transformers(_gates),
    float8.narrow: _in_transformers(_rows),
    vae.activate_frames: _in_decoders(_activation),
    vae.add_shortcut: _in_decoders(_shortcut),
}


def large_kernel_checks() -> Iterator[tuple[str, MeasuringCheck]]:
    for kernel, cases in TRUE_WIDTHS.items():
        yield f"kernel {kernel.name} at true widths", MeasuringCheck(partial(check_cases, kernel, cases))
    for name, kernel in fused.all_kernels().items():
        yield f"kernel {name} beyond 2**31 numbers", MeasuringCheck(partial(_check_offsets, kernel))


def require_triton(kernel: AnyKernel, context: CheckContext) -> None:
    """Raise CannotRunError where the kernel is never used."""
    if context.device.type not in fused.TRITON_DEVICE_TYPES:
        raise CannotRunError(f"Triton's kernels are for CUDA, and the device is {context.device.type}")
    if find_spec("triton") is None:
        raise CannotRunError(f"this needs triton; install it with: {install_command('gpu')}")
    if torch.cuda.get_device_capability()[0] < fused.MIN_COMPUTE_CAPABILITY:
        raise CannotRunError(f"Triton needs a GPU of compute capability {fused.MIN_COMPUTE_CAPABILITY}.0 or later")
    if kernel is float8.narrow and not float8.supports_fp8_matmul(context.device):
        raise CannotRunError(NO_FLOAT8_REASON)


def _check_offsets(kernel: AnyKernel, context: CheckContext) -> Findings:
    trial = kernel.variants[0]
    first, *_ = trial(_outline, COMPARED_TOKENS)
    token_count = COMPARED_TOKENS * math.ceil(OVERFLOW_ELEMENTS / first.numel())
    return check_cases(kernel, {f"{token_count:,} tokens": (trial, token_count)}, context)


def check_cases(kernel: AnyKernel, cases: Mapping[str, Case], context: CheckContext) -> Findings:
    """Compare and time a kernel in each case."""
    require_triton(kernel, context)
    figures: dict[str, dict[str, float | None]] = {}
    said: list[str] = []
    errors: list[str] = []
    tolerance = TOLERANCE_FP8 if kernel is float8.narrow else TOLERANCE_16_BIT
    for name, (trial, token_count) in cases.items():
        error, speed = _run(kernel, trial, token_count)
        figures[name] = {"error": rounded(error) if math.isfinite(error) else None, "gb_per_second": rounded(speed)}
        said.append(f"{name}: error {error:.1e}, {speed:.0f} GB/s")
        if not error <= tolerance:
            errors.append(f"compared with plain PyTorch, the result for {name} is off by {error:.2g}; {tolerance:g} is allowed")
    return Findings("; ".join(said), figures, error=errors[0] if errors else None)


def _run(kernel: AnyKernel, trial: Trial, token_count: int) -> tuple[float, float]:
    """Return the largest error of the kernel's results, and the GB/s that it reads and writes."""
    outlined = trial(_outline, token_count)
    tensors = [*_tensors(outlined), *_tensors(kernel.plain(*outlined))]
    require_free_memory(MEMORY_HEADROOM * sum(each.untyped_storage().nbytes() for each in tensors))
    torch.manual_seed(0)
    given = trial(lambda *sizes: torch.randn(sizes, device="cuda", dtype=half_precision_dtype()), token_count)
    expected = kernel.plain(*take_samples(given, token_count))  # first, since a kernel may overwrite its arguments
    made = take_samples(kernel.triton(*given), token_count)
    pairs = zip(_tensors(made), _tensors(expected), strict=True)
    errors = [(own.float() - plain.float()).norm() / plain.float().norm() for own, plain in pairs]
    seconds = time_call(partial(kernel.triton, *given), duration=TIMING_SECONDS)
    return float(torch.stack(errors).max()), sum(each.nbytes for each in tensors) / seconds / 1e9


def _outline(*sizes: int) -> Tensor:
    return torch.empty(sizes, device="meta", dtype=torch.bfloat16)


def take_samples(value: Any, token_count: int) -> Any:
    """Copy evenly spaced tokens, the last one among them, out of all tensors that have `token_count` of them."""
    if isinstance(value, Tensor) and token_count in value.shape:
        axis = value.shape.index(token_count)
        return value.unflatten(axis, (COMPARED_TOKENS, -1)).select(axis + 1, -1).clone()
    if isinstance(value, Angles | Norm):
        return type(value)(*take_samples(tuple(value), token_count))
    if isinstance(value, tuple):
        return tuple(take_samples(each, token_count) for each in value)
    return value


def _tensors(value: Any) -> list[Tensor]:
    if isinstance(value, tuple):
        return [tensor for each in value for tensor in _tensors(each)]
    return [value] if isinstance(value, Tensor) else []
