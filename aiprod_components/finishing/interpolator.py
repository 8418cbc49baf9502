"""Define the stage that raises a video's frame rate. It holds only a few frames at a time.

A frame whose time falls on a tick of the new rate stays as it is. At a cut, the last frame of the shot is held.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import chain, pairwise

import torch
from einops import rearrange
from jaxtyping import UInt8
from torch import Tensor

from aiprod_components.finishing import frames_per_source_frame
from aiprod_components.finishing.motion import EstimateFlows, Move, dis_flows, moves_between, reduce, warp
from aiprod_components.finishing.synthesis import End, draw_between
from aiprod_components.stages.plugin_stage import StageCall

Frame = UInt8[Tensor, "H W 3"]

# A pair of frames is a cut if motion explains little of it, or much less than it explains of the pairs before and after.
MIN_MATCHED_FRACTION = 0.15
MATCHING_DIFFERENCE = 12.0  # in levels of 255
MATCHING_ROUND_TRIP_ERROR = 4.0  # in pixels squared
CUT_RESIDUAL = 20.0  # in levels of 255
CUT_RATIO = 3.0


@dataclass(frozen=True)
class Pair:
    """Two consecutive frames with the motion between them.

    `residual` is the root mean square of what the motion does not explain. `matched_fraction` is the part of the pixels that it does.
    """

    first: Frame
    second: Frame
    forward: Move
    backward: Move
    residual: float
    matched_fraction: float

    def is_cut(self, *neighbours: "Pair | None") -> bool:
        beside = max((each.residual for each in neighbours if each is not None), default=float("inf"))
        return self.matched_fraction < MIN_MATCHED_FRACTION or self.residual >= max(CUT_RESIDUAL, CUT_RATIO * beside)


class Interpolator:
    """The stage of the plugin `interpolation`."""

    def __init__(self, options: object, device: torch.device, estimate: EstimateFlows = dis_flows) -> None:
        self._estimate = estimate

    def run(self, pieces: Iterator[Tensor], call: StageCall) -> Iterator[UInt8[Tensor, "t H W 3"]]:
        ratio = frames_per_source_frame(call.video, call.result)
        if ratio == 1:
            yield from pieces
            return
        made = 0
        pairs = self._pairs(frame for piece in pieces for frame in piece)
        for index, (before, pair, after) in enumerate(_with_neighbours(_marked(pairs))):
            assert pair is not None
            # A tick that falls on the second frame belongs to the next pair, except at the video's end.
            while made < call.result.num_frames and ((time := made / ratio - index) < 1 or after is None):
                yield _frame_at(float(time), before, pair, after)[None]
                made += 1

    def _pairs(self, frames: Iterator[Frame]) -> Iterator[Pair]:
        for (first, small_first), (second, small_second) in pairwise((frame, reduce(_as_image(frame))) for frame in frames):
            forward, backward = moves_between(small_first, small_second, self._estimate)
            differences = (warp(small_second, forward.flow) - small_first).square().mean(dim=1, keepdim=True)
            is_matched = (differences < MATCHING_DIFFERENCE**2) & (forward.round_trip_error < MATCHING_ROUND_TRIP_ERROR)
            yield Pair(first, second, forward, backward, differences.mean().sqrt().item(), is_matched.float().mean().item())


MarkedPair = tuple[Pair, bool]  # a pair, and whether it is a cut


def _marked(pairs: Iterator[Pair]) -> Iterator[MarkedPair]:
    for before, pair, after in _with_neighbours(pairs):
        assert pair is not None
        yield pair, pair.is_cut(before, after)


def _with_neighbours[T](items: Iterator[T]) -> Iterator[tuple[T | None, T | None, T | None]]:
    """Yield each item between the one before and the one after, which are None at the ends."""
    before = current = None
    for index, after in enumerate(chain(items, [None])):
        if index:
            yield before, current, after
        before, current = current, after


def _frame_at(time: float, before: MarkedPair | None, marked: MarkedPair, after: MarkedPair | None) -> Frame:
    """Return the frame at a time from 0 to 1 between the two frames of a pair."""
    pair, is_cut = marked
    if time == 1:
        return pair.second
    if time == 0 or is_cut:
        return pair.first
    earlier = None if before is None or before[1] else before[0].backward
    later = None if after is None or after[1] else after[0].forward
    first = End(_as_image(pair.first), pair.backward.target, pair.forward, earlier)
    second = End(_as_image(pair.second), pair.forward.target, pair.backward, later)
    return rearrange(draw_between(first, second, time).round_().clamp_(0, 255).byte(), "1 c h w -> h w c")


def _as_image(frame: Frame) -> Tensor:
    return rearrange(frame, "h w c -> 1 c h w").contiguous().float()
