"""Detect edges in frames with Canny's algorithm (1986), on the CPU.

OpenCV is not used: it computes in integers, and finds different edges than those that our LoRAs are trained on.

Gradients are thinned to ridges one pixel wide. Strong ridges are edges, and so are weak ones that are connected to them.
"""

import math
from typing import cast

import numpy as np
import torch
import torch.nn.functional as F
from einops import rearrange, repeat
from jaxtyping import Bool, Float, UInt8
from scipy import ndimage
from torch import Tensor

from aiprod_components.media.frames import PIXELS_PER_CPU_CHUNK, split_frames

BLUR_SIGMA = 1.0  # standard deviation of the Gaussian, in pixels
BLUR_RADIUS = 3  # of the Gaussian's kernel, in pixels
# Gradients are measured in brightness levels (0 to 255) per pixel, and are rounded to 1/64 of a level. The pixels on both
# sides of a sharp edge then have exactly equal gradients, so every machine picks the same pixel as the ridge.
STEPS_PER_LEVEL = 64
# To find ridges, a pixel is compared with its neighbours along its gradient. These are a neighbour's offsets
# (down, right) for gradients at 0, 45, 90 and 135 degrees.
NEIGHBOUR_OFFSETS = ((0, 1), (1, 1), (1, 0), (1, -1))
# Says which ridge pixels count as connected, as a (frame, row, column) mask of 3x3x3: a pixel's eight neighbours in
# its own frame, and none in the frames before and after.
CONNECTIVITY = np.pad(np.ones((1, 3, 3), bool), ((1, 1), (0, 0), (0, 0)))


def canny_edges(frames: UInt8[Tensor, "B T H W 3"], *, low: float = 5.0, high: float = 12.0) -> Float[Tensor, "B T H W"]:
    """Return edge maps (0 or 1).

    `low` and `high` are the min gradients of weak and strong edges, in brightness levels per pixel, after the blur.
    For example, a sharp jump of 100 levels has a gradient of 32.
    """
    pieces = split_frames(rearrange(frames.cpu(), "b t h w c -> (b t) h w c"), pixels=PIXELS_PER_CPU_CHUNK)
    edges = torch.cat([_edges(piece, low=low, high=high) for piece in pieces]).to(frames.device)
    return rearrange(edges.float(), "(b t) h w -> b t h w", b=frames.shape[0])


def edge_frames(frames: UInt8[Tensor, "B T H W 3"]) -> UInt8[Tensor, "B T H W 3"]:
    """Return a control video: white edges on black."""
    return repeat(canny_edges(frames).mul(255).to(torch.uint8), "b t h w -> b t h w c", c=3).contiguous()


def edge_f1(ours: Float[Tensor, "B T H W"], truth: Float[Tensor, "B T H W"], *, tolerance: int = 1) -> float:
    """Return the F1 score of two edge maps; a match may be `tolerance` pixels away. 1 when neither map has an edge."""
    our_edges, true_edges = ours > 0, truth > 0
    if not our_edges.any() or not true_edges.any():
        return float(our_edges.any() == true_edges.any())
    precision = (our_edges & _dilate(true_edges, by=tolerance)).sum() / our_edges.sum()
    recall = (true_edges & _dilate(our_edges, by=tolerance)).sum() / true_edges.sum()
    return (2 * precision * recall / (precision + recall).clamp(min=1e-12)).item()


def _edges(pixels: UInt8[Tensor, "N H W 3"], *, low: float, high: float) -> Bool[Tensor, "N H W"]:
    down, right = _steepest_gradient(pixels)
    strength = down.hypot(right).mul_(STEPS_PER_LEVEL).round_().div_(STEPS_PER_LEVEL)
    ridges = _find_ridges(strength, down=down, right=right, low=low)
    return _keep_connected(ridges & (strength >= high), among=ridges)


def _blur(planes: Float[Tensor, "N H W"]) -> Float[Tensor, "N H W"]:
    gaussian = [math.exp(-(k**2) / (2 * BLUR_SIGMA**2)) for k in range(-BLUR_RADIUS, BLUR_RADIUS + 1)]
    weights = [weight / sum(gaussian) for weight in gaussian]
    return _filter(planes, down=weights, right=weights)


def _steepest_gradient(pixels: UInt8[Tensor, "N H W 3"]) -> tuple[Tensor, Tensor]:
    """Return the gradient of the first channel where it is largest: shapes of equal luma have edges too."""
    gradients = (_gradient(_blur(channel.float())) for channel in pixels.unbind(dim=-1))
    down, right = next(gradients)
    for other_down, other_right in gradients:
        is_steeper = other_down.square() + other_right.square() > down.square() + right.square()
        down = other_down.where(is_steeper, down)
        right = other_right.where(is_steeper, right)
    return down, right


def _gradient(planes: Float[Tensor, "N H W"]) -> tuple[Tensor, Tensor]:
    """Return Sobel's gradient in levels per pixel, downwards and to the right."""
    slope = [-0.5, 0.0, 0.5]
    smooth = [0.25, 0.5, 0.25]
    return _filter(planes, down=slope, right=smooth), _filter(planes, down=smooth, right=slope)


def _filter(planes: Float[Tensor, "N H W"], *, down: list[float], right: list[float]) -> Float[Tensor, "N H W"]:
    """Apply a separable filter with replicated borders, as sums in a fixed order, which keeps ties."""
    planes = F.pad(planes, [len(right) // 2] * 2 + [len(down) // 2] * 2, mode="replicate")
    for dim, weights in ((-1, right), (-2, down)):
        size = planes.shape[dim] - len(weights) + 1
        total = planes.narrow(dim, 0, size) * weights[0]
        for place, weight in enumerate(weights[1:], start=1):
            if weight:
                total.add_(planes.narrow(dim, place, size), alpha=weight)
        planes = total
    return planes


def _find_ridges(strength: Float[Tensor, "N H W"], *, down: Tensor, right: Tensor, low: float) -> Bool[Tensor, "N H W"]:
    """Return where the gradient is at least `low`, and largest along its own direction.

    Of two neighbours that tie, the one ahead wins.
    """
    frame, row, column = places = (strength >= low).nonzero(as_tuple=True)
    eighth = (torch.atan2(down[places], right[places]) / (torch.pi / 4)).round().long() % 4
    y, x = torch.tensor(NEIGHBOUR_OFFSETS).index_select(0, eighth).unbind(dim=1)
    padded = F.pad(strength, (1, 1, 1, 1))
    ahead = padded[frame, row + 1 + y, column + 1 + x]
    behind = padded[frame, row + 1 - y, column + 1 - x]
    own = strength[places]
    ridges = torch.zeros_like(strength, dtype=torch.bool)
    ridges[places] = (own > ahead) & (own >= behind)
    return ridges


def _keep_connected(strong: Bool[Tensor, "N H W"], *, among: Bool[Tensor, "N H W"]) -> Bool[Tensor, "N H W"]:
    """Return the connected lines of `among` that have a strong pixel (hysteresis)."""
    lines, count = cast(tuple[np.ndarray, int], ndimage.label(among.numpy(), CONNECTIVITY))
    is_kept = np.zeros(count + 1, bool)
    is_kept[lines[strong.numpy()]] = True
    return torch.from_numpy(is_kept.take(lines))


def _dilate(edges: Bool[Tensor, "*B H W"], *, by: int) -> Bool[Tensor, "*B H W"]:
    """Every pixel within `by` pixels of an edge, diagonals included."""
    return F.max_pool2d(edges.float(), 2 * by + 1, stride=1, padding=by) > 0
