"""Convert frames between bytes (0 to 255) and floats. The floats range from 0 to 1 (called "unit"), or from -1 to 1."""

import hashlib
from collections.abc import Iterable

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float, UInt8
from torch import Tensor

from aiprod_components.tensors import Frames

PIXELS_PER_COPY = 2**23  # pixels copied to a device at a time: four frames of 1080p
PIXELS_PER_CPU_CHUNK = 2**19  # pixels that the CPU processes at a time, few enough to fit its caches


def split_frames(frames: UInt8[Tensor, "T H W C"], *, pixels: int) -> tuple[Tensor, ...]:
    """Split frames along time into views of at most `pixels` pixels each. A view has at least one frame, however large."""
    return frames.split(max(pixels // (frames.shape[1] * frames.shape[2]), 1))


def write_normalized(pieces: Iterable[Tensor], *, into: Float[Tensor, "T H W C"]) -> None:
    """Write pieces of frames into the tensor `into`, converted from bytes to floats from -1 to 1.

    Each piece is copied to the device as bytes, and converted there.
    """
    done = 0
    for piece in pieces:
        unit = _as_fractions(piece.to(into.device))
        into[done : done + len(piece)].copy_(unit.mul_(2).sub_(1))
        done += len(piece)


def _as_fractions(pixels: Tensor) -> Tensor:
    """Convert bytes to "unit" floats, from 0 to 1."""
    floats = pixels.float()
    # Divide by a tensor. Given a Python number, CUDA multiplies by its reciprocal, which rounds differently than the
    # CPU.
    return floats.div_(floats.new_full((), 255))


def to_unit(pixels: UInt8[Tensor, "B T H W 3"]) -> Float[Tensor, "B 3 T H W"]:
    """Convert bytes to floats in [0, 1], in the channels-last memory format, with which convolutions are fastest."""
    return _as_fractions(rearrange(pixels, "b t h w c -> b c t h w")).contiguous(memory_format=torch.channels_last_3d)


def to_bytes(unit: Float[Tensor, "B 3 T H W"]) -> UInt8[Tensor, "B T H W 3"]:
    """Convert floats in [0, 1] to bytes, rounded in float32 and clipped."""
    # Work in place and reuse the name, so that each tensor is freed as the next is made. The device holds only one
    # float32 copy.
    unit = unit.to(torch.float32, copy=True).mul_(255).round_().clamp_(0, 255)
    unit = unit.to(torch.uint8)
    return rearrange(unit, "b c t h w -> b t h w c").contiguous()


def resized(frames: UInt8[Tensor, "T H W 3"], *, height: int, width: int) -> UInt8[Tensor, "T h w 3"]:
    """Resize frames bicubically. They must be in RAM, since only the CPU has this kernel for bytes."""
    scaled = F.interpolate(rearrange(frames, "t h w c -> t c h w"), size=(height, width), mode="bicubic", antialias=True)
    return rearrange(scaled, "t c h w -> t h w c").contiguous()


def digest_of(frames: Frames) -> str:
    """Return the SHA-256 of the raw frames."""
    return hashlib.sha256(frames.pixels.numpy().tobytes()).hexdigest()
