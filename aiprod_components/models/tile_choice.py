"""Choose the size of a VAE's tiles, from the video's size, the VAE's memory footprint and the memory budget."""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import product
from typing import NamedTuple

from aiprod_components.devices.vae_memory import MemoryBudget

Size = tuple[int, int, int]  # latent frames, height and width

WORKSPACE_FACTOR = 1.25  # safety factor, since neither cuDNN's workspaces nor other requests' states are counted
FRAME_BYTES = 12  # bytes per pixel of the buffer that tiles are blended into


@dataclass(frozen=True)
class Footprint:
    """A VAE's peak number of activation values per pixel of a frame, counted on the meta device at its published widths.

    The peak is `first` for one latent frame, plus `later` for each further frame, up to the `at_once` frames that the VAE
    processes together (None: all). `pairs` is the number of values for each pair of latents, for VAEs whose attention mask
    can be larger than all else.
    """

    first: int
    later: int = 0
    at_once: int | None = None
    pairs: int = 0

    def numbers(self, tile: Size, *, space: int) -> int:
        """Return the peak number of values for a tile whose latents are `space` pixels wide."""
        frames = min(tile[0], self.at_once or tile[0])
        area = tile[1] * tile[2]
        return max(area * space**2 * (self.first + self.later * (frames - 1)), self.pairs * (frames * area) ** 2)


class Cut(NamedTuple):
    """One way to cut an axis: the number of tiles, and their size in latents."""

    tiles: int
    size: int


def find_cuts(length: int, *, small: int, overlap: int) -> list[Cut]:
    """Return the ways to cut an axis of `length` latents into 1, 2, 3, ... overlapping tiles, until a tile is at most `small`.

    `small` must exceed `overlap`.
    """
    cuts = [Cut(1, length)]
    while cuts[-1].size > small:
        count = len(cuts) + 1
        cuts.append(Cut(count, math.ceil((length + (count - 1) * overlap) / count)))
    return cuts


def choose_size(
    cuts: Sequence[Sequence[Cut]], need: Callable[[Size], float], budget: MemoryBudget, *, is_modest: bool, ranks: int = 1
) -> Size:
    """Return the fastest tile size that fits the budget, or else the smallest. `need` returns the bytes for a size.

    `cuts` lists the possible cuts of time, height and width. A frame's tiles are divided among `ranks` GPUs. `is_modest` marks
    a video of ordinary size: it may exceed the stage's planned budget to stay in one tile, since configs leave enough memory
    for that.
    """
    # For each tile size, the number of tiles that one GPU computes.
    work = {
        (time.size, rows.size, columns.size): time.tiles * math.ceil(rows.tiles * columns.tiles / ranks)
        # Reversed, so that the cut with fewer tiles wins if two have the same size.
        for time, rows, columns in product(*map(reversed, cuts))
    }
    whole = WORKSPACE_FACTOR * need(max(work))
    limit = max(budget.planned, whole) if is_modest and whole <= budget.limit else budget.planned
    fitting = [size for size in work if WORKSPACE_FACTOR * need(size) <= limit]
    return min(fitting, key=lambda size: work[size] * math.prod(size), default=min(work))
