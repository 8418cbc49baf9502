"""Assign spans (pieces of clips) to the denoiser's five training phases, from easy to hard.

If the user has sorted the clips into folders named after the phases, those folders decide. Otherwise spans are ranked
by difficulty: by their motion, their changes of light, and the VAE's reconstruction error.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

import torch
import torch.nn.functional as F
from jaxtyping import Float
from torch import Tensor

from aiprod.training.pretrain.footage import Span
from aiprod.training.pretrain.pixels import Frames
from aiprod_components.media.frames import to_unit

# The range of difficulty that each of the first four phases trains on: 0 is the easiest span, and 1 the hardest.
# For example, (0.0, 0.3) is the easiest 30 % of the spans. The ranges follow how AIPROD v2's specification divides its
# 100 hours of clips. There, phases 2 and 3 each repeat the hardest ten hours of the phase before, so the ranges overlap by 0.1.
PHASE_RANGES = {"simple": (0.0, 0.3), "compound": (0.2, 0.5), "complex": (0.4, 0.8), "edge_cases": (0.8, 1.0)}
BEST_FRACTION = 0.15  # fraction of the spans that the fifth phase trains on: those that the VAE reconstructs best
LIGHT_GRID_CELLS = 4  # light is measured on a grid with this many cells per side


class Difficulty(NamedTuple):
    """Measures how hard a span is: how much its pixels change, how much its light varies in space and time, and the VAE's error."""

    motion: float
    light: float
    error: float


def measure_difficulty(frames: Frames, decoded: Float[Tensor, "1 3 t H W"]) -> Difficulty:
    """Measure the difficulty of the span that consists of `frames`.

    `decoded` is the VAE's reconstruction of the span's first `t` frames. The measuring runs on the device of `decoded`.
    """
    pixels = to_unit(frames[None].to(decoded.device))
    brightness = pixels[0].mean(dim=0)
    cells = F.adaptive_avg_pool2d(brightness, LIGHT_GRID_CELLS)
    return Difficulty(
        motion=brightness.diff(dim=0).abs().mean().item() if len(frames) > 1 else 0.0,
        # The spread of brightness among the grid's cells, plus the spread within a cell over time.
        light=(cells.mean(dim=0).std() + cells.std(dim=0, correction=0).mean()).item(),
        error=(decoded - pixels[:, :, : decoded.shape[2]]).square().mean().sqrt().item(),
    )


def has_phase_folders(folders: Mapping[str, frozenset[str]]) -> bool:
    """Return whether the user has a folder for each of the first four phases.

    All four are required, because a single folder called "simple" may be a coincidence.
    """
    return PHASE_RANGES.keys() <= folders.keys()


def spans_of_phase(
    phase: str, spans: Sequence[Span], *, folders: Mapping[str, frozenset[str]], measures: Callable[[Span], Difficulty]
) -> list[Span]:
    """Return the spans that a phase focuses on, at least one.

    `folders` has the digests of the clips in each phase's folder. `measures` returns a span's difficulty.
    """
    if has_phase_folders(folders) and (in_folder := [span for span in spans if span.digest in folders.get(phase, ())]):
        return in_folder
    measured = torch.tensor([measures(span) for span in spans])
    if phase in PHASE_RANGES:
        order = _ranks(measured).sum(dim=1).argsort(stable=True)
        begin, end = PHASE_RANGES[phase]
    else:  # the best clips are those that the VAE reconstructs best, for how much happens in them
        ranks = _ranks(measured)
        order = (ranks[:, 2] - ranks[:, :2].mean(dim=1)).argsort(stable=True)
        begin, end = (0.0, BEST_FRACTION)
    first = min(round(begin * len(spans)), len(spans) - 1)
    return [spans[index] for index in sorted(order[first : max(round(end * len(spans)), first + 1)].tolist())]


def _ranks(measured: Float[Tensor, "N 3"]) -> Float[Tensor, "N 3"]:
    """Replace each measure by its place among the spans, so that the three count alike."""
    return measured.argsort(dim=0, stable=True).argsort(dim=0).float()
