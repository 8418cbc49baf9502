"""Decide which pixels an uploaded mask selects, and warn if the mask is ambiguous.

People draw masks in three ways: white on black, strokes on a transparent layer, and a transparent hole in the image.
This module guesses the way from a histogram of the mask's pixels. All frames of a video are interpreted in the same way.

A pixel's "level" is the value of its brightest channel. So red on black selects the same pixels as white on black.
A pixel's "weight" says how strongly it is selected. Levels, alphas and weights all range from 0 to 255.
"""

from dataclasses import dataclass

import numpy as np
from jaxtyping import Int, UInt8

LEVELS = np.arange(256)  # all possible levels
MIN_SELECTED_WEIGHT = 128  # a pixel with at least this weight counts as selected
DARK = 32  # allows for compression noise: a lower level counts as black, and a lower alpha as transparent
BRIGHT = 224  # this level and higher ones count as white
FEW_LEVELS = 8  # a drawing has at most this many distinct levels, unlike a photo
NOISE_LEVELS = 10  # compression moves the level of a flat colour by up to this much
PLAIN_MASK_HINT = "to be sure, send white on black, without transparency"  # the advice at the end of a warning

AlphaLevelCounts = Int[np.ndarray, "256 256"]  # the number of pixels, by alpha and level
Histogram = Int[np.ndarray, "256"]  # the number of pixels, by only alpha or only level
Weights = UInt8[np.ndarray, "256 256"]  # a lookup table: a pixel's weight is weights[alpha, level]


@dataclass(frozen=True)
class MaskInterpretation:
    """A mask's interpretation: a weight from 0 to 255 for each alpha and level.

    `warning` is a warning without its subject, such as "selects nothing ..."; the caller puts the field's name before it.
    `is_empty` is true if no pixel is selected.
    """

    weights: Weights
    warning: str | None = None
    is_empty: bool = False


def interpret_mask(counts: AlphaLevelCounts) -> MaskInterpretation:
    """Choose a mask's interpretation from its histogram."""
    min_alpha, max_alpha = _value_range(counts.sum(axis=1))
    alpha_varies = max_alpha - min_alpha >= DARK  # by more than compression noise
    if alpha_varies:
        meaning = _by_transparency(counts, lowest=min_alpha, highest=max_alpha)
    elif max_alpha < DARK:
        zero_weights = _weight_table(np.zeros(256))
        return MaskInterpretation(zero_weights, f"is transparent everywhere, so it selects nothing; {PLAIN_MASK_HINT}", is_empty=True)
    else:
        meaning = _by_levels(counts.sum(axis=0))
    selected = counts[meaning.weights >= MIN_SELECTED_WEIGHT].sum()
    if selected in (0, counts.sum()):
        what = "everything" if selected else "nothing"
        warning = f"selects {what} in the part that the video shows; draw the selection in white on black"
        return MaskInterpretation(meaning.weights, warning, is_empty=not selected)
    return meaning


def _by_levels(levels: Histogram) -> MaskInterpretation:
    """Interpret an opaque mask: bright pixels are selected."""
    darkest, brightest = _value_range(levels)
    has_class_labels = darkest == 0 and 0 < brightest < DARK  # small integers, as programs for segmentation save them
    if has_class_labels:
        warning = None if brightest == 1 else f"is almost black, and all of it above 0 is selected; {PLAIN_MASK_HINT}"
        return MaskInterpretation(_weight_table(255 * (LEVELS > 0)), warning)
    is_drawn_on_black = darkest < DARK and brightest - darkest >= DARK
    white = brightest if is_drawn_on_black else 255  # the level that is fully selected
    weights = np.minimum(255 * LEVELS / white, 255)
    greys = levels[(weights >= DARK) & (weights < BRIGHT)].sum()
    # The number of grey pixels that soft edges can explain.
    edges = 0 if np.count_nonzero(levels) <= FEW_LEVELS else levels[weights >= MIN_SELECTED_WEIGHT].sum() / 2
    warning = f"has greys or colours, and only those above half brightness are selected; {PLAIN_MASK_HINT}"
    return MaskInterpretation(_weight_table(weights), warning if greys > edges else None)


def _by_transparency(counts: AlphaLevelCounts, *, lowest: int, highest: int) -> MaskInterpretation:
    """Interpret a mask with transparency: decide whether its opaque part or its transparent part is the selection."""
    opacity = np.clip((LEVELS[:, None] - lowest) / (highest - lowest), 0, 1)
    strokes = _weight_table(255 * opacity)
    hole = _weight_table(255 * (1 - opacity))
    is_small = counts[strokes >= MIN_SELECTED_WEIGHT].sum() < counts.sum() / 2
    solid = counts[opacity[:, 0] > 0.9].sum(axis=0)  # the colours of soft edges are unreliable
    fractions = solid / solid.sum()
    black, white = fractions[:DARK].sum(), fractions[BRIGHT:].sum()
    is_flat = np.convolve(fractions, np.ones(2 * NOISE_LEVELS + 1)).max() > 0.75 or np.sort(fractions)[-FEW_LEVELS:].sum() > 0.95

    def guess(weights: Weights, part: str) -> MaskInterpretation:
        fraction = counts[weights >= MIN_SELECTED_WEIGHT].sum() / counts.sum()
        return MaskInterpretation(weights, f"can be read in two ways, and its {part} part is selected ({fraction:.0%}); {PLAIN_MASK_HINT}")

    if black > 0.5 and white > 0 and black + white > 0.98 and not is_small:  # a mask of its own, with transparent margins
        return guess(_weight_table(opacity * LEVELS), "white")
    if not is_flat:  # a photo
        return guess(hole, "transparent") if is_small else MaskInterpretation(hole)
    if is_small:
        return guess(strokes, "opaque") if black > 0.02 else MaskInterpretation(strokes)
    return guess(strokes, "opaque") if white > 0.9 else guess(hole, "transparent")


def _value_range(histogram: Histogram) -> tuple[int, int]:
    present = np.flatnonzero(histogram)
    return int(present[0]), int(present[-1])


def _weight_table(weights: np.ndarray) -> Weights:
    """Spread weights by level, a row, or by alpha, a column, over both."""
    return np.broadcast_to(weights, (256, 256)).round().astype(np.uint8)
