"""Check a finished video for technical defects: black or frozen frames, flicker, cuts, silence, or a first frame unlike the input image.

Findings are observations, not errors: a prompt may ask for a black screen, or for a ball that stays still.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import pairwise

import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float, UInt8
from torch import Tensor

from aiprod_components.tensors import Waveform
from aiprod_components.values import Finding

# A frame is divided into CELLS x CELLS cells, and only each cell's mean colour is checked. A frame whose longer side
# exceeds SAMPLED_SIDE pixels is subsampled first.
CELLS = 32
SAMPLED_SIDE = 256

# The thresholds, each with its reason. Colour levels go from 0 to 255. The difference between two frames is the root
# mean square of the differences of their cells.
BLACK_LEVEL = 24.0  # a frame is black if no cell is brighter; such a frame looks black on a display in a lit room
BLACK_SECONDS = 0.25  # min length of a black span; a shorter span counts as flicker
# Max difference between the frames of a frozen span and its first frame. A VAE alone changes a still scene by up to 1.
# Even slow motion causes a difference of 3.5 within a second.
STILL_LEVEL = 1.5
STILL_SECONDS = 1.0  # min length of a frozen span; a thrown object seems to stand still at its peak, but not this long
# A frame flickers if its brightness jumps by at least this much and then jumps back. This is about 1.5 % of the range,
# which eyes notice at 10 Hz.
FLICKER_LEVEL = 4.0
# A cut is a change between two frames of at least CUT_LEVEL, and at least CUT_RATIO times the changes just before and
# after it. Fast motion, by contrast, goes on over several frames.
CUT_LEVEL = 4.0
CUT_RATIO = 4.0
SILENCE_LEVEL = 0.001  # root mean square of the samples, from 0 to 1: -60 dB, below the noise of a quiet room
# A first frame that differs more than this from the input image shows another image. Encoding and decoding alone
# cause a difference of less than 10.
OTHER_IMAGE_LEVEL = 25.0

Cells = Float[Tensor, "h w 3"]
Span = tuple[int, int]  # the first frame, and the one after the last


@dataclass(frozen=True)
class FrameStats:
    """One frame's statistics: the level of its brightest cell, its mean colour, and its difference from the previous frame.

    `still_since` is the index of the frame since which nothing has moved.
    """

    brightest: float
    colour: tuple[float, ...]
    change: float
    still_since: int


class TechnicalCheck:
    """Checks the frames of one video as they stream past, and stores only a few numbers for each."""

    def __init__(self, frame_rate: float) -> None:
        self._rate = frame_rate
        self._frames: list[FrameStats] = []
        self._first: Cells | None = None
        self._last: Cells | None = None
        self._still_frame: Cells | None = None  # the frame since which nothing has moved

    def add_frames(self, frames: UInt8[Tensor, "1 t H W 3"]) -> None:
        """Process the next frames of the video."""
        for cells in cells_of(frames[0]):
            if self._still_frame is None or _difference(cells, self._still_frame) > STILL_LEVEL:
                self._still_frame = cells
                since = len(self._frames)
            else:
                since = self._frames[-1].still_since
            change = 0.0 if self._last is None else _difference(cells, self._last)
            self._frames.append(FrameStats(cells.max().item(), tuple(cells.mean(dim=(0, 1)).tolist()), change, since))
            if self._first is None:
                self._first = cells
            self._last = cells

    def findings(self, *, sound: Waveform | None = None, picture: Cells | None = None) -> tuple[Finding, ...]:
        """Return the defects found in the frames and in `sound`. `picture`: the cells of the image that should be the first frame."""
        found: list[Finding] = []
        for kind, (find, what) in DETECTORS.items():
            if spans := find(self._frames, self._rate):
                found.append(self._describe(kind, what, spans))
        if sound is not None and sound.samples.square().mean().sqrt() < SILENCE_LEVEL:
            found.append(Finding("silence", 0.0, "no audio can be heard"))
        if picture is not None and self._first is not None and _difference(self._first, picture) > OTHER_IMAGE_LEVEL:
            found.append(Finding("first_frame", 0.0, "the first frame looks different from the given image"))
        return tuple(found)

    def _describe(self, kind: str, what: str, spans: list[Span]) -> Finding:
        begin, end = spans[0]
        more = len(spans) - 1
        start, stop = begin / self._rate, end / self._rate
        when = f"at {start:.2f} s" if end - begin == 1 else f"from {start:.2f} to {stop:.2f} s"
        others = f", and {more} more" if more else ""
        return Finding(kind, round(start, 3), f"{what} {when}{others}")


def find_black(frames: Sequence[FrameStats], rate: float) -> list[Span]:
    """Find where the video is black."""
    edges = [index for index, (one, next_) in enumerate(pairwise([False, *map(_is_black, frames), False])) if one != next_]
    return _lasting(list(zip(edges[::2], edges[1::2], strict=True)), BLACK_SECONDS, frames, rate)


def find_still(frames: Sequence[FrameStats], rate: float) -> list[Span]:
    """Find where nothing moves. What is black is reported as black alone."""
    starts = sorted({frame.still_since for frame in frames if not _is_black(frame)})
    spans = [(start, start + sum(frame.still_since == start for frame in frames)) for start in starts]
    return _lasting(spans, STILL_SECONDS, frames, rate) if len(frames) > 1 else []


def find_flicker(frames: Sequence[FrameStats], rate: float) -> list[Span]:
    """Find frames that are brighter, or darker, than those before and after them."""

    def is_odd(before: float, level: float, after: float) -> bool:
        return min(abs(level - before), abs(level - after)) >= FLICKER_LEVEL and (level > before) == (level > after)

    colours = [frame.colour for frame in frames]
    threes = zip(colours, colours[1:], colours[2:], strict=False)
    return [(index, index + 1) for index, three in enumerate(threes, start=1) if any(map(is_odd, *three, strict=True))]


def find_cuts(frames: Sequence[FrameStats], rate: float) -> list[Span]:
    """Find hard cuts: where the content changes abruptly from one frame to the next."""
    changes = [frame.change for frame in frames]
    beside = [max([*changes[max(index - 1, 1) : index], *changes[index + 1 : index + 2]], default=0.0) for index in range(len(changes))]
    return [(index, index + 1) for index, change in enumerate(changes) if change >= max(CUT_LEVEL, CUT_RATIO * beside[index])]


# For each kind of finding: the function that detects it in the frames, and its message.
DETECTORS: dict[str, tuple[Callable[[Sequence[FrameStats], float], list[Span]], str]] = {
    "black": (find_black, "black"),
    "no_motion": (find_still, "no motion"),
    "flicker": (find_flicker, "the brightness jumps and returns"),
    "cut": (find_cuts, "a hard cut"),
}


def cells_of(pixels: UInt8[Tensor, "t H W 3"]) -> Float[Tensor, "t h w 3"]:
    """Return the mean colours of CELLS x CELLS parts of each frame."""
    step = -(-max(pixels.shape[1:3]) // SAMPLED_SIDE)
    sampled = rearrange(pixels[:, ::step, ::step], "t h w c -> t c h w").float()
    return rearrange(F.adaptive_avg_pool2d(sampled, CELLS), "t c h w -> t h w c")


def _difference(cells: Cells, others: Cells) -> float:
    return (cells - others).square().mean().sqrt().item()


def _is_black(frame: FrameStats) -> bool:
    return frame.brightest <= BLACK_LEVEL


def _lasting(spans: list[Span], seconds: float, frames: Sequence[FrameStats], rate: float) -> list[Span]:
    """Keep the spans that last so long, or for the whole video."""
    return [(begin, end) for begin, end in spans if (end - begin) / rate >= seconds or end - begin == len(frames)]
