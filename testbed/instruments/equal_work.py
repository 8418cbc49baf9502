"""Tell the right video from one with less work, in spite of the codec."""

from collections.abc import Mapping

import numpy as np
from einops import reduce

from testbed.models.wide_wans import Fields

STEPS = 3
SAME = "the same request"
# Frames that have nothing to do with the request lie halfway to those of another seed.
WRONG: dict[str, Fields] = {
    "a step fewer": {"num_inference_steps": STEPS - 1},
    "no guidance": {"guidance_scale": 1.0},
    "another seed": {"seed": 1},
}
LIMIT = 0.25
SQUARE = 4  # pixels a side that are averaged, since a codec drops the finest detail


def check_frames(frames: np.ndarray, references: Mapping[str, np.ndarray], *, server: str) -> dict[str, float]:
    """Return where frames lie on the line from the right video (0) to each wrong one (1). Raises RuntimeError beyond `LIMIT`."""
    if frames.shape != references[SAME].shape:
        raise RuntimeError(f"{server} made frames of the shape {frames.shape}, and diffusers of {references[SAME].shape}")
    right = _coarsen(references[SAME])
    error = _coarsen(frames) - right
    changes = {name: _coarsen(wrong) - right for name, wrong in references.items() if name != SAME}
    positions = {name: round(float(error @ change / (change @ change)), 3) for name, change in changes.items()}
    if not all(abs(position) <= LIMIT for position in positions.values()):
        raise RuntimeError(f"{server} does other work than diffusers: between the right video (0) and wrong ones (1) it is at {positions}")
    return positions


def _coarsen(frames: np.ndarray) -> np.ndarray:
    """Average small squares, and subtract each colour's mean: SGLang rounds pixels down."""
    squares = reduce(frames.astype(float), "t (h y) (w x) c -> (t h w) c", "mean", y=SQUARE, x=SQUARE)
    return (squares - squares.mean(axis=0)).ravel()
