"""Choose the size of a VAE's tiles, from the video's size, the VAE's memory footprint and the memory budget."""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import product
from typing import NamedTuple

from aiprod_components.devices.vae_memory import MemoryBudget

Size = tuple[int, int, int]  # latent frames, height and width

WORKSPACE_FACTOR = 1.25  # safety factor on memory estimates, which leave out cuDNN's workspaces and other requests' tensors
FRAME_BYTES = 12  # bytes per pixel of the buffer that tiles are blended into


@dataclass(frozen=True)
class Footprint:
    """Describes how a VAE's peak memory grows with the size of a tile, as a number of activation values.

    A tile of 3 latent frames and 256 x 256 pixels needs 256 * 256 * (first_frame + 2 * later_frame) values.
    Some VAEs also have an attention mask, which grows with the square of the number of latents.

    The numbers were counted on the meta device, for the VAE with the layer widths that it was published with.
    """

    first_frame: int  # values per pixel of a frame, for the first latent frame
    later_frame: int = 0  # additional values per pixel, for each further latent frame
    max_frames: int | None = None  # max latent frames that the VAE processes together; None if it processes all together
    mask_per_pair: int = 0  # values of the attention mask for each pair of latents; 0 if the mask is never the peak

    def peak_values(self, tile: Size, *, space: int) -> int:
        """Return the peak number of values for a tile. One latent covers `space` x `space` pixels."""
        frames = min(tile[0], self.max_frames or tile[0])
        area = tile[1] * tile[2]  # latents per frame
        # The peak is in either the activations or the attention mask.
        return max(area * space**2 * (self.first_frame + self.later_frame * (frames - 1)), self.mask_per_pair * (frames * area) ** 2)


class Cut(NamedTuple):
    """One way to cut an axis: the number of tiles, and their size in latents."""

    tiles: int
    size: int


def find_cuts(length: int, *, small: int, overlap: int) -> list[Cut]:
    """Return the ways to cut an axis of `length` latents into 1, 2, 3, ... tiles that overlap by `overlap` latents.

    The list ends with the first cut whose tiles have at most `small` latents. `small` must exceed `overlap`.
    """
    cuts = [Cut(1, length)]
    while cuts[-1].size > small:
        count = len(cuts) + 1
        cuts.append(Cut(count, math.ceil((length + (count - 1) * overlap) / count)))
    return cuts


def choose_size(
    cuts: Sequence[Sequence[Cut]], need: Callable[[Size], float], budget: MemoryBudget, *, may_stay_untiled: bool, ranks: int = 1
) -> Size:
    """Return the fastest tile size that fits the budget, or else the smallest. `need` returns the bytes for a size.

    `cuts` lists the possible cuts of time, height and width. A frame's tiles are divided among `ranks` GPUs. `may_stay_untiled` marks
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
    limit = max(budget.planned, whole) if may_stay_untiled and whole <= budget.limit else budget.planned
    fitting = [size for size in work if WORKSPACE_FACTOR * need(size) <= limit]
    return min(fitting, key=lambda size: work[size] * math.prod(size), default=min(work))
