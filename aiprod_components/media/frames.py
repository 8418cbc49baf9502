"""Convert frames between bytes (0 to 255) and floats (0 to 1)."""

import hashlib

import torch
from einops import rearrange
from jaxtyping import Float, UInt8
from torch import Tensor

from aiprod_components.tensors import Frames


def to_unit(pixels: UInt8[Tensor, "B T H W 3"]) -> Float[Tensor, "B 3 T H W"]:
    """Bytes -> [0, 1], channels first in shape and last in memory, which convolutions are fastest with."""
    return rearrange(pixels, "b t h w c -> b c t h w").float().div_(255).contiguous(memory_format=torch.channels_last_3d)


def to_bytes(unit: Float[Tensor, "B 3 T H W"]) -> UInt8[Tensor, "B T H W 3"]:
    """[0, 1] -> bytes, rounded in float32 and clipped."""
    # In place, and under one name, so that each tensor is freed when the next is made: a device needs room for one float32 copy.
    unit = unit.to(torch.float32, copy=True).mul_(255).round_().clamp_(0, 255)
    unit = unit.to(torch.uint8)
    return rearrange(unit, "b c t h w -> b t h w c").contiguous()


def digest_of(frames: Frames) -> str:
    """SHA-256 of the raw frames."""
    return hashlib.sha256(frames.pixels.numpy().tobytes()).hexdigest()
