"""Find the pixels of each object in a synthetic clip, so that the rule-based judge can compare the clip with its caption.

Each pixel is explained as a mixture of the background and the colours of at most two objects.
Frames are reduced to 64 rows first: the shapes are large, and averaging removes an autoencoder's noise.
"""

import math
from dataclasses import dataclass

import numpy as np
import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Bool, Float, UInt8
from scipy import ndimage
from torch import Tensor

from aiprod.training.miniature.judge.background import BackgroundReading, distance_to_tones
from aiprod.training.miniature.world.scenes import COLOURS

WORK_HEIGHT = 64  # frames are analysed at this height, in pixels
MIN_FOREGROUND_DISTANCE = 30.0  # min colour distance of an object's pixel from the background, in 8-bit levels
MAX_PALETTE_DISTANCE = 60.0  # max distance of an object's pixel from the nearest of the renderer's colours (the palette)


@dataclass(frozen=True)
class ObjectMask:
    """Holds the pixels of one object."""

    colour: str  # name of the nearest palette colour
    colour_error: float  # distance of the measured colour from that palette colour
    alpha: Float[Tensor, "T H W"]  # fraction of each pixel that the object covers


def downscale_frames(frames: UInt8[Tensor, "T H W 3"]) -> Float[Tensor, "T H W 3"]:
    """Reduce frames to 64 rows, as floats."""
    height, width = frames.shape[1:3]
    small = (WORK_HEIGHT, round(width * WORK_HEIGHT / height))
    pixels = rearrange(frames.float(), "t h w c -> t c h w")
    return rearrange(F.adaptive_avg_pool2d(pixels, small), "t c h w -> t h w c")


def find_colours(
    pixels: Float[Tensor, "T H W 3"], background_distance: Float[Tensor, "T H W"], tones: Tensor
) -> list[tuple[str, Tensor, float]]:
    """Return up to two palette colours that fill areas of the clip, each as (name, measured colour, distance from the palette).

    `background_distance` is each pixel's colour distance from the background. `tones` are the background's dark and
    light colours, which are equal unless the background has a pattern.
    """
    palette = torch.tensor(list(COLOURS.values()), dtype=torch.float32)
    foreground = background_distance > MIN_FOREGROUND_DISTANCE
    candidates = pixels[foreground]
    nearest = torch.cdist(candidates, palette).min(dim=1)
    # Label each pixel with the index of its palette colour. The background and unknown colours get -1.
    label = torch.full(background_distance.shape, -1)
    label[foreground] = torch.where(nearest.values < MAX_PALETTE_DISTANCE, nearest.indices, -1)
    # Count only 2x2 blocks whose four labels are equal. This leaves out the objects' edges, where colours mix.
    top_left = label[:, :-1, :-1]
    solid = (top_left == label[:, 1:, :-1]) & (top_left == label[:, :-1, 1:]) & (top_left == label[:, 1:, 1:])
    # Count only in the first third of the frames, since an object may later shrink too far.
    early_solid = solid[: max(len(solid) // 3, 1)]
    counts = torch.bincount(top_left[: len(early_solid)][early_solid & (top_left[: len(early_solid)] >= 0)], minlength=len(palette))
    found = {}
    # Examine the three most frequent colours, since one of them may be only a blend of two others.
    for index in counts.argsort(descending=True)[:3].tolist():
        # A colour needs 3 blocks per frame on average, and 3 % of the count of the most frequent colour.
        if counts[index] < max(3 * len(early_solid), 0.03 * counts.max()):
            continue
        in_colour = solid & (top_left == index)
        contrast = background_distance[:, :-1, :-1][in_colour]
        purest = pixels[:, :-1, :-1][in_colour][contrast > 0.9 * contrast.quantile(0.9)]  # those least mixed with the background
        found[index] = purest.median(dim=0).values
    pure = [index for index in found if not _is_blend(found[index], [*tones, *(found[other] for other in found if other != index)])]
    return [(list(COLOURS)[index], found[index], (found[index] - palette[index]).norm().item()) for index in pure[:2]]


def _is_blend(colour: Tensor, others: list[Tensor]) -> bool:
    """Return whether a colour is only a mixture of two others, as orange is between red and yellow."""
    return any(_mixture(colour, one, two)[1] < 30 for one in others for two in others if one is not two)


def _mixture(pixels: Tensor, base: Tensor, colour: Tensor) -> tuple[Tensor, Tensor]:
    """Return the fraction of `colour` in mixtures with `base`, and the colour distance that remains."""
    line = colour - base
    fraction = (((pixels - base) * line).sum(-1) / (line * line).sum(-1).clamp(min=1.0)).clamp(0, 1)
    return fraction, (pixels - base - fraction[..., None] * line).norm(dim=-1)


def find_objects(pixels: Float[Tensor, "T H W 3"], background: BackgroundReading) -> tuple[list[ObjectMask], Float[Tensor, "T H W"]]:
    """Return the masks of at most two things, and the colour distance that no mixture explains."""
    away, base = distance_to_tones(pixels, background.tones)
    colours = find_colours(pixels, away, background.tones)
    mixtures = [_mixture(pixels, base, colour) for _, colour, _ in colours]
    nothing = torch.zeros_like(away)
    if len(colours) < 2:
        alphas = [fraction for fraction, _ in mixtures]
        unexplained = mixtures[0][1] if mixtures else away
    else:
        (first, first_rest), (second, second_rest) = mixtures
        between, between_rest = _mixture(pixels, colours[1][1], colours[0][1])
        near_both = dilate(first > 0.6, 2) & dilate(second > 0.6, 2)
        between_rest = torch.where(near_both, between_rest, math.inf)
        rests = torch.stack([first_rest, second_rest, between_rest])
        unexplained, kind = rests.min(dim=0)
        alphas = [
            torch.where(kind == 0, first, torch.where(kind == 2, between, nothing)),
            torch.where(kind == 1, second, torch.where(kind == 2, 1 - between, nothing)),
        ]
    return [ObjectMask(name, error, alpha) for (name, _, error), alpha in zip(colours, alphas, strict=True)], unexplained


def dilate(mask: Bool[Tensor, "T H W"], by: int) -> Bool[Tensor, "T H W"]:
    """Dilate a mask by `by` pixels."""
    return F.max_pool2d(mask.float(), 2 * by + 1, stride=1, padding=by) > 0.5


def keep_largest_blob(alpha: Float[Tensor, "T H W"]) -> Float[Tensor, "T H W"]:
    """Keep the largest connected area of each frame, with its soft edge."""
    labels, count = ndimage.label(  # pyright: ignore[reportGeneralTypeIssues]  # (labels, count), unless given an output
        (alpha > 0.4).numpy(), structure=np.pad(np.ones((1, 3, 3), dtype=int), ((1, 1), (0, 0), (0, 0)))
    )
    if count == 0:
        return torch.zeros_like(alpha)
    largest = np.array([np.bincount(frame.ravel(), minlength=count + 1)[1:].argmax() + 1 for frame in labels])
    return torch.where(dilate(torch.from_numpy(labels == largest[:, None, None]), 2), alpha, 0.0)
