"""Split a long video into chunks that are generated in turn. Each chunk begins with the end of the previous chunk."""

import math
from dataclasses import dataclass, replace

from aiprod_components.families.limits import Limits
from aiprod_components.values import LatentGrid

MAX_CHAINED_SECONDS = 120  # of a video that is chained from a model's image-to-video, at the model's own frame rate
MAX_SECONDS_AT_ANY_RATE = 600.0  # the longest video that can be the input of another request


@dataclass(frozen=True)
class Chaining:
    """The settings by which a model splits a long video into chunks.

    - `window`: the max number of frames in a chunk.
    - `seconds`: the max duration of a chunk.
    - `overlap`: how many latent frames at the start of a chunk repeat the end of the previous chunk. To get them, the
      previous chunk is decoded and its last frames are encoded again.
    - `decoded_bytes`: how many bytes of such decoded chunks are kept for the final video. Chunks beyond this limit are
      decoded a second time.
    - `has_equal_chunks`: whether to make the chunks equally long, instead of filling all but the last. Equal chunks are
      faster, because attention is quadratic in a chunk's length.
    """

    window: int
    overlap: int
    seconds: float = 3600.0
    decoded_bytes: int = 0
    has_equal_chunks: bool = False

    def overlap_frames(self, grid: LatentGrid) -> int:
        """Return how many frames of the video the `overlap` has."""
        return (self.overlap - 1) * grid.time + 1

    def window_at(self, frame_rate: float, grid: LatentGrid) -> int:
        """Return the max number of frames in a chunk at this frame rate."""
        max_frames = int(self.seconds * frame_rate + 1e-6)  # 1e-6 keeps a rounding error from costing a frame
        # Every chunk must add a latent frame to its overlap, even if a low frame rate makes it last over `seconds`.
        min_frames = grid.frames_in(self.overlap + 1)
        # Round `max_frames` down to whole latent frames. The first latent frame covers 1 frame, and each further one `grid.time`.
        latent_frames = (max_frames - 1) // grid.time + 1
        return max(min(self.window, grid.frames_in(latent_frames)), min_frames)

    def spans(self, num_frames: int, grid: LatentGrid, *, frame_rate: float, extends: tuple[int, ...] = ()) -> list[tuple[int, int]]:
        """Return each chunk's first frame and the frame after its last, in as few chunks as possible.

        If the video extends earlier videos, `extends` has their frame counts, shortest first. The frames of an earlier
        video are split into the same chunks as when that video was made.
        """
        window = self.window_at(frame_rate, grid)
        overlap = self.overlap_frames(grid)
        begin = 0
        spans: list[tuple[int, int]] = []
        for end in (*extends, num_frames):
            starts = range(begin, max(end - overlap, 1), window - overlap)
            if self.has_equal_chunks:
                spans += _equal_spans(begin, end, count=len(starts), overlap=overlap, time=grid.time)
            else:
                spans += [(start, min(start + window, end)) for start in starts]
            begin = max(end - overlap, 0)  # a video that is shorter than the overlap is repeated whole
        return spans


def _equal_spans(begin: int, end: int, *, count: int, overlap: int, time: int) -> list[tuple[int, int]]:
    """Cover frames with `count` chunks that differ by one latent frame at most, the longer ones first."""
    latents_per_chunk, longer_chunks = divmod((end - begin - overlap) // time, max(count, 1))
    starts = [begin + time * (index * latents_per_chunk + min(index, longer_chunks)) for index in range(count)]
    ends = [*(start + overlap for start in starts[1:]), end]
    return list(zip(starts, ends, strict=False))


UNCHAINED = Chaining(window=2**31, overlap=0)  # for models that make every video in one piece


def chained_limits(limits: Limits, grid: LatentGrid, *, frame_rate: float) -> Limits:
    """Return the limits of a model whose videos are chained, from those of one chunk."""
    added_latents = (MAX_CHAINED_SECONDS * frame_rate - limits.max_frames) / grid.time
    return replace(limits, max_frames=limits.max_frames + grid.time * math.ceil(added_latents), max_seconds=MAX_SECONDS_AT_ANY_RATE)
