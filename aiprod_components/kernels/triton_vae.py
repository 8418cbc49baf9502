"""Implement the fused VAE operations of `vae.py` as Triton kernels.

Each Triton program computes all channels of several pixels, in FP32.
"""

# Triton infers the types of a kernel's parameters.
# pyright: reportMissingParameterType=false, reportUnknownParameterType=false, reportUntypedFunctionDecorator=false
# ruff: noqa: N803

from typing import Any

import triton  # pyright: ignore[reportMissingImports]  # optional
import triton.language as tl  # pyright: ignore[reportMissingImports]
from torch import Tensor

from aiprod_components.kernels.vae import MIN_NORM

VALUES_PER_PROGRAM = 2048  # rows times padded channels


# All frames are flattened to rows of `WIDTH` channels, one row per pixel.
#   x, new_rows        the new frames, and their number of rows
#   past, past_rows    the earlier frames that a causal convolution has cached, and their number of rows
#   joined, next_past  the outputs: the past frames followed by the activated new frames, and the last `past_rows` of these
#   gamma              the weight of the RMSNorm
#   scale              sqrt(WIDTH); a row's root mean square is its Euclidean length divided by `scale`
#   minimum            a lower bound on that length, which prevents division by zero
#   ROWS, BLOCK        the rows that one program computes, and WIDTH rounded up to a power of two
@triton.jit(do_not_specialize=["new_rows", "past_rows"])
def _activate_frames(
    x,
    bias,
    gamma,
    past,
    joined,
    next_past,
    new_rows,
    past_rows,
    scale,
    minimum,
    WIDTH: tl.constexpr,
    ROWS: tl.constexpr,
    BLOCK: tl.constexpr,
):
    """Append SiLU(RMSNorm(x + bias)) to the past frames, and copy the last frames out as the next call's past."""
    row = tl.program_id(0).to(tl.int64) * ROWS + tl.arange(0, ROWS)[:, None]  # a row is one pixel of `joined`
    channel = tl.arange(0, BLOCK)[None, :]
    in_bounds = (channel < WIDTH) & (row - past_rows < new_rows)
    is_new = row >= past_rows
    values = tl.load(x + (row - past_rows) * WIDTH + channel, mask=in_bounds & is_new, other=0.0).to(tl.float32)
    values += tl.load(bias + channel, mask=channel < WIDTH, other=0.0).to(tl.float32)
    values *= scale / tl.maximum(tl.sqrt(tl.sum(values * values, axis=1)), minimum)[:, None]
    values *= tl.load(gamma + channel, mask=channel < WIDTH, other=0.0).to(tl.float32)
    earlier = tl.load(past + row * WIDTH + channel, mask=in_bounds & (row < past_rows), other=0.0).to(tl.float32)
    values = tl.where(is_new, values / (1 + tl.exp(-values)), earlier)
    tl.store(joined + row * WIDTH + channel, values, mask=in_bounds)
    tl.store(next_past + (row - new_rows) * WIDTH + channel, values, mask=in_bounds & (row >= new_rows))


@triton.jit(do_not_specialize=["rows"])
def _add_shortcut(x, bias, shortcut, rows, WIDTH: tl.constexpr, ROWS: tl.constexpr, BLOCK: tl.constexpr):
    """Add the bias and the shortcut to `x`, in place."""
    row = tl.program_id(0).to(tl.int64) * ROWS + tl.arange(0, ROWS)[:, None]
    channel = tl.arange(0, BLOCK)[None, :]
    in_bounds = (channel < WIDTH) & (row < rows)
    values = tl.load(x + row * WIDTH + channel, mask=in_bounds, other=0.0).to(tl.float32)
    values += tl.load(bias + channel, mask=channel < WIDTH, other=0.0).to(tl.float32)
    values += tl.load(shortcut + row * WIDTH + channel, mask=in_bounds, other=0.0).to(tl.float32)
    tl.store(x + row * WIDTH + channel, values, mask=in_bounds)


def activate_frames(x: Tensor, bias: Tensor, gamma: Tensor, past: Tensor) -> tuple[Tensor, Tensor]:
    joined = x.new_empty(len(past) + len(x), *x.shape[1:])
    next_past = x.new_empty(past.shape)
    tensors = (x.contiguous(), bias, gamma, past.contiguous(), joined, next_past)
    _launch(_activate_frames, *tensors, _rows(x), _rows(past), x.shape[-1] ** 0.5, MIN_NORM, over=joined)
    return joined, next_past


def add_shortcut(x: Tensor, bias: Tensor, shortcut: Tensor) -> Tensor:
    x = x.contiguous()
    _launch(_add_shortcut, x, bias, shortcut.contiguous(), _rows(x), over=x)
    return x


def _rows(x: Tensor) -> int:
    return x.shape[:-1].numel()


def _launch(kernel: Any, *args: Any, over: Tensor) -> None:
    """Run a kernel for all pixels of a tensor, on that tensor's GPU."""
    width = over.shape[-1]
    block = 1 << (width - 1).bit_length()
    rows = max(VALUES_PER_PROGRAM // block, 1)
    kernel[(triton.cdiv(_rows(over), rows),)](*args, WIDTH=width, ROWS=rows, BLOCK=block)
