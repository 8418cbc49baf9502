"""Watermark generated frames, either visibly or invisibly. `detect` finds the invisible mark.

A family's `watermark` is a name from `WATERMARKS`, or `package.module:factory` for an operator's own watermark.
The decoder marks the raw frames. So every file that is made from the frames has the mark, and their hash covers it.

The invisible mark divides a frame into small square cells, and makes each cell slightly brighter or darker.
A key determines this pattern.
"""

import hashlib
import os
from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from importlib import import_module
from typing import Protocol, runtime_checkable

import numpy as np
import torch
from einops import rearrange, reduce, repeat
from jaxtyping import Float, UInt8
from PIL import Image, ImageDraw, ImageFont
from torch import Tensor
from torch.nn import functional as F

from aiprod_components.errors import ConfigError

Pixels = UInt8[Tensor, "1 t H W 3"]

# The text and the opacity of the visible label.
LABEL_TEXT = "AI"
OPACITY = 0.6

KEY_VARIABLE = "AIPROD_WATERMARK_KEY"  # the environment variable with the invisible mark's key
PUBLIC_KEY = "aiprod"  # the key that is used if that variable is not set
PATTERN_CELLS = 64  # cells per side of the invisible pattern, which repeats over the frame
MARK_AMPLITUDE = 2  # how much brighter or darker the mark makes a pixel, of 255
SMALL_FRAME_SIDE = 256  # a cell is 4 pixels wide, but only 2 if the frame's shorter side is below this, to get enough cells
MAX_CELL_CONTRAST = 4.0  # detection clamps each cell's contrast to this many levels of 255, so that edges in the image count little
LUMA = (0.299, 0.587, 0.114)  # weights of red, green and blue in luminance

# The min score of `detect` that counts as a mark. The score of unmarked frames is standard normal, so it exceeds 6
# once in a billion.
DETECTION_THRESHOLD = 6.0


@runtime_checkable
class Watermark(Protocol):
    """Changes frames between decoding and encoding, on the CPU. Several threads may call it at once."""

    def apply(self, frames: Pixels, *, start: int) -> Pixels:
        """Return marked frames. A video may arrive in several chunks.

        `start` is the index in the video of this chunk's first frame. With it, a mark need not depend on where chunks begin.
        """
        ...


class Visible:
    """Draws a small half-transparent label in the lower right corner."""

    def apply(self, frames: Pixels, *, start: int) -> Pixels:
        height, width = frames.shape[2:4]
        label = _label_image(height, width)  # its channels are red, green, blue and opacity
        rows, columns = label.shape[:2]
        bottom, right = height - _margin(height, width), width - _margin(height, width)
        marked = frames.clone()
        corner = marked[:, :, bottom - rows : bottom, right - columns : right]
        blended = torch.lerp(corner.float(), label[..., :3], label[..., 3:])
        corner.copy_(blended.round().to(torch.uint8))
        return marked


@dataclass(frozen=True)
class Invisible:
    """Adds a faint fixed pattern of luminance that is derived from a key. `detect` finds it with the same key.

    It survives the default encoding and x264 at its default rate factor 23, in frames of 256 pixels and more also 28. It does not survive
    cropping, rotating or scaling, nor deliberate removal. Frames under 128 pixels and all black or white ones are too small or too uniform
    for it. It makes files larger: that of a flat drawing can double.
    """

    key: str

    def apply(self, frames: Pixels, *, start: int) -> Pixels:
        height, width = frames.shape[2:4]
        grain = _grain(self.key, _cell(height, width), width)
        rows = grain.shape[1]
        marked = torch.empty_like(frames)
        for band, out in zip(frames.split(rows, dim=2), marked.split(rows, dim=2), strict=True):
            lowest, highest, change = grain[:, : band.shape[2]]
            # Computed in bytes, clamped before the overflow: four times as fast as in wider numbers.
            torch.minimum(band, highest, out=out)
            torch.maximum(out, lowest, out=out).add_(change)
        return marked


def detect(frames: UInt8[Tensor, "T H W 3"], *, key: str) -> float:
    """Return how strongly frames carry the invisible mark of `key`, in standard deviations. `DETECTION_THRESHOLD` and more is certain."""
    cell = _cell(*frames.shape[1:3])
    cells = torch.stack([_residual(frame, cell) for frame in frames]).mean(dim=0)
    folded = torch.zeros(PATTERN_CELLS, PATTERN_CELLS)
    rows, columns = (torch.arange(size) % PATTERN_CELLS for size in cells.shape)
    folded.index_put_((rows[:, None], columns[None]), cells, accumulate=True)
    strength = folded.square().sum().sqrt()
    return float((folded * _signs(key)).sum() / strength) if strength > 0 else 0.0


def make_invisible() -> Watermark:
    """Make the mark of the key in $AIPROD_WATERMARK_KEY. The default key is public, so its mark informs but proves nothing."""
    return Invisible(read_key())


def read_key() -> str:
    return os.environ.get(KEY_VARIABLE) or PUBLIC_KEY


WATERMARKS: dict[str, Callable[[], Watermark]] = {"visible": Visible, "invisible": make_invisible}


def make_watermark(name: str) -> Watermark:
    """Make the watermark of this name, or call `package.module:factory`. Raises ConfigError when that fails."""
    if name in WATERMARKS:
        return WATERMARKS[name]()
    module, colon, factory = name.partition(":")
    if not (module and colon and factory):
        raise ConfigError(f"watermark {name!r} is unknown; there are {', '.join(WATERMARKS)}, or name one as package.module:factory")
    try:
        made = getattr(import_module(module), factory)()
    except (ImportError, AttributeError) as error:
        raise ConfigError(
            f"watermark {name!r} cannot be made ({error}); install the package on every node, and see that it has it"
        ) from error
    if not isinstance(made, Watermark):
        raise ConfigError(f"watermark {name!r} is a {type(made).__name__}, which has no apply(frames, *, start)")
    return made


def _margin(height: int, width: int) -> int:
    return max(min(height, width) // 40, 1)


@lru_cache(maxsize=16)
def _label_image(height: int, width: int) -> Float[Tensor, "h w 4"]:
    """Draw the label: red, green and blue from 0 to 255, and opacity."""
    size = max(min(height, width) // 18, 8)
    font = ImageFont.load_default(size)
    left, top, right, bottom = font.getbbox(LABEL_TEXT)
    pad = max(size // 4, 2)
    plate = Image.new("RGB", (round(right - left) + 2 * pad, round(bottom - top) + 2 * pad), "black")
    ImageDraw.Draw(plate).text((pad - left, pad - top), LABEL_TEXT, fill="white", font=font)
    colours = torch.from_numpy(np.array(plate)).float()
    return torch.cat([colours, torch.full_like(colours[..., :1], OPACITY)], dim=-1)


def _cell(height: int, width: int) -> int:
    return 2 if min(height, width) < SMALL_FRAME_SIDE else 4


@lru_cache(maxsize=16)
def _signs(key: str) -> Float[Tensor, "n n"]:
    """Derive a square of 1 and -1 from the key."""
    drawn = np.frombuffer(hashlib.shake_256(key.encode()).digest(PATTERN_CELLS * PATTERN_CELLS // 8), dtype=np.uint8)
    return rearrange(torch.from_numpy(np.unpackbits(drawn)).float() * 2 - 1, "(row column) -> row column", row=PATTERN_CELLS)


@lru_cache(maxsize=4)
def _grain(key: str, cell: int, width: int) -> UInt8[Tensor, "3 h W 3"]:
    """Return each pixel's lowest and highest level before the change, and that change modulo 256.

    The pattern repeats below these rows, so they take 9 MB even at 4K.
    """
    across = -(-width // (PATTERN_CELLS * cell))
    signs = repeat(_signs(key), "r c -> (r y) (across c x) rgb", across=across, y=cell, x=cell, rgb=3)
    change = signs[:, :width] * MARK_AMPLITUDE
    return torch.stack([(-change).clamp(min=0), 255 - change.clamp(min=0), change % 256]).to(torch.uint8)


def _residual(frame: UInt8[Tensor, "H W 3"], cell: int) -> Float[Tensor, "h w"]:
    """Return how much brighter each cell is than its neighbours, which removes most of the image and keeps the mark."""
    height, width = (side // cell * cell for side in frame.shape[:2])
    luma = frame[:height, :width].float() @ torch.tensor(LUMA)
    cells = reduce(luma, "(h y) (w x) -> 1 1 h w", "mean", y=cell, x=cell)
    around = (F.avg_pool2d(F.pad(cells, [1] * 4, mode="replicate"), 3, stride=1) * 9 - cells) / 8
    return rearrange((cells - around).clamp(-MAX_CELL_CONTRAST, MAX_CELL_CONTRAST), "1 1 h w -> h w")
