"""Check that a server makes diffusers' video, and not one that takes less work.

x264 changes a random model's frames by more than a sampler step does, so distances between videos say little. But the codec's error has
nearly nothing in common with what a step changes. The check therefore projects a server's error onto that change.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np
from einops import reduce

from benchmarks.rivals.model import Fields, Video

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


def checked_request(video: Video) -> Fields:
    """Return a request with few steps. It has the measured video's shape, so it also warms a server up."""
    return {**video.fields(), "prompt": "a red ball moves right", "seed": 0, "num_inference_steps": STEPS}


def load_references(weights: Path, video: Video) -> dict[str, np.ndarray]:
    """Return diffusers' frames for the checked request and the wrong ones. They are made once, and kept beside the model's folder."""
    file = weights.with_name(f"{weights.name}-{video.size}x{video.frames}.npz")
    if not file.exists():
        from benchmarks.rivals.plain import load_pipeline, make_frames  # imports diffusers

        pipeline = load_pipeline(weights)
        requests = {name: {**checked_request(video), **changed} for name, changed in {SAME: {}, **WRONG}.items()}
        frames: dict[str, Any] = {name: make_frames(pipeline, **request) for name, request in requests.items()}
        np.savez(file, allow_pickle=False, **frames)
    return dict(np.load(file))


def check_frames(frames: np.ndarray, references: Mapping[str, np.ndarray], *, server: str) -> dict[str, float]:
    """Return where frames lie on the line from the right video (0) to each wrong one (1). Raises RuntimeError beyond `LIMIT`."""
    if frames.shape != references[SAME].shape:
        raise RuntimeError(f"{server} made frames of the shape {frames.shape}, and diffusers of {references[SAME].shape}")
    right = _coarsen(references[SAME])
    error = _coarsen(frames) - right
    changes = {name: _coarsen(references[name]) - right for name in WRONG}
    positions = {name: round(float(error @ change / (change @ change)), 3) for name, change in changes.items()}
    if not all(abs(position) <= LIMIT for position in positions.values()):
        raise RuntimeError(f"{server} does other work than diffusers: between the right video (0) and wrong ones (1) it is at {positions}")
    return positions


def _coarsen(frames: np.ndarray) -> np.ndarray:
    """Average small squares, and subtract each colour's mean: SGLang rounds pixels down."""
    squares = reduce(frames.astype(float), "t (h y) (w x) c -> (t h w) c", "mean", y=SQUARE, x=SQUARE)
    return (squares - squares.mean(axis=0)).ravel()
