"""Draw a frame between two others from their motion.

The pixels of each frame are followed to the wanted time, and on to the other frame. So each pixel of the new frame gets four
candidates: both ends of a path from either frame. They are mixed with a plain cross-fade, each by how well its two ends agree.

The frames before and after the pair help in two ways. They tell the acceleration, so paths are parabolas (Xu et al. 2019). And they
tell occlusions: a pixel that agrees with the frame behind it, but not with the one ahead, is being covered, so only its own end counts.

Paths and weights are found on reduced frames. Only the colours are read at full size.
"""

from dataclasses import dataclass

import torch

from aiprod_components.finishing.motion import NOISE, Flow, Image, Move, enlarged, local_difference, places_of, warp

# Differences of images are mean squares of levels from 0 to 255. The values were chosen on real film (benchmarks/model-quality.md).
OCCLUSION_DIFFERENCE = 60.0  # smaller differences are no sign of an occlusion
CROSS_FADE_WEIGHT = 0.5
TRUSTED_ROUND_TRIP_ERROR = 1.0  # in pixels squared; a flow with this error counts half for the acceleration
ACCELERATION_DAMPING = 0.1  # takes the acceleration to zero where no flow can be trusted
INVERSIONS = 3  # iterations that find where a path comes from
TINY = 1e-3


@dataclass(frozen=True)
class End:
    """One of the two frames. `across` is its motion to the other, and `outward` that to its further neighbour in the same shot."""

    frame: Image
    reduced: Image
    across: Move
    outward: Move | None


def draw_between(first: End, second: End, time: float) -> Image:
    """Return the frame at `time`, which is 0 at the first frame and 1 at the second."""
    size = first.frame.shape[2:]
    candidates = [*_candidates(first, second, time), *_candidates(second, first, 1 - time)]
    fade_weight = CROSS_FADE_WEIGHT * _trust(local_difference(first.reduced, second.reduced))
    total_weight = fade_weight + sum(weight for _, _, weight in candidates)
    drawn = torch.lerp(first.frame, second.frame, time) * enlarged(fade_weight / total_weight, size)
    pixel_sizes = torch.tensor([size[1] / first.reduced.shape[3], size[0] / first.reduced.shape[2]], device=drawn.device).view(2, 1, 1)
    for frame, flow, weight in candidates:
        drawn.addcmul_(warp(frame, enlarged(flow * pixel_sizes, size), mode="bicubic"), enlarged(weight / total_weight, size))
    return drawn


def _candidates(own: End, other: End, time: float) -> list[tuple[Image, Flow, Image]]:
    """Follow the paths of one frame's pixels. Return for both of their ends the frame, where to read it, and its weight."""
    travelled = time * own.across.flow + (time**2 - time) * _acceleration(own, other)
    to_own = -travelled
    for _ in range(INVERSIONS):  # `travelled` is known at the paths' starts, and is needed where they arrive
        to_own = -warp(travelled, to_own)
    to_other = to_own + warp(own.across.flow, to_own)
    seen = warp(own.reduced, to_own)
    sees_own = _is_inside(to_own)
    sees_other = _is_inside(to_other)
    difference = local_difference(seen, warp(other.reduced, to_other), where=sees_own * sees_other)
    own_weight = (1 - time) * (sees_own + TINY)
    other_weight = time * (sees_other + TINY)
    if own.outward is not None:
        behind = local_difference(seen, warp(own.outward.target, to_own + warp(own.outward.flow, to_own)))
        other_weight = other_weight * ((behind + OCCLUSION_DIFFERENCE) / (difference + OCCLUSION_DIFFERENCE)).clamp(max=1)
        difference = (difference * behind).sqrt().minimum(difference)
    trust = _trust(difference) / (own_weight + other_weight)
    return [(own.frame, to_own, trust * own_weight), (other.frame, to_other, trust * other_weight)]


def _acceleration(own: End, other: End) -> Flow:
    """Return half the acceleration of one frame's pixels: the mean of what is seen at both ends of their paths."""
    seen = _weighted_acceleration(own) + warp(_weighted_acceleration(other), own.across.flow)
    return seen[:, :2] / (seen[:, 2:] + ACCELERATION_DAMPING)


def _weighted_acceleration(end: End) -> Image:
    """Return three channels: half the acceleration at a frame times the trust in it, and that trust."""
    if end.outward is None:
        return torch.zeros_like(end.reduced)
    trust = 1 / (1 + (end.across.round_trip_error + end.outward.round_trip_error) / TRUSTED_ROUND_TRIP_ERROR)
    return torch.cat([trust * (end.across.flow + end.outward.flow) / 2, trust], dim=1)


def _trust(difference: Image) -> Image:
    return (difference + NOISE).rsqrt()


def _is_inside(flow: Flow) -> Image:
    """Return 1 where a flow leads into the frame, falling to 0 one pixel outside."""
    height, width = flow.shape[2:]
    x, y = places_of(flow)
    margin = torch.minimum(torch.minimum(x, width - 1 - x), torch.minimum(y, height - 1 - y))
    return (margin + 1).clamp(0, 1)[:, None]
