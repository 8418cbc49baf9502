"""Split a long video into chunks, each of which begins with the end of the one before."""

from dataclasses import dataclass

from aiprod_components.values import LatentGrid


@dataclass(frozen=True)
class Chaining:
    """How long videos are split into chunks.

    A chunk has at most `window` frames and lasts at most `seconds`. It begins with the last `overlap` latent frames of the
    previous chunk, which is decoded for that purpose. The decoded frames are reused for the final video, up to
    `decoded_bytes` in total; later chunks are decoded again. `has_equal_chunks` spreads the frames evenly over the same
    number of chunks, which is faster, because attention is quadratic in a chunk's length.
    """

    window: int
    overlap: int
    seconds: float = 3600.0
    decoded_bytes: int = 0
    has_equal_chunks: bool = False

    def window_at(self, frame_rate: float, grid: LatentGrid) -> int:
        """Return how many frames a chunk has at this frame rate."""
        longest = int(self.seconds * frame_rate + 1e-6)
        # At a low frame rate the overlap alone can last `seconds`, but every chunk must add frames.
        shortest = grid.frames_in(self.overlap + 1)
        return max(min(self.window, grid.frames_in((longest - 1) // grid.time + 1)), shortest)

    def spans(self, num_frames: int, grid: LatentGrid, *, frame_rate: float, extends: tuple[int, ...] = ()) -> list[tuple[int, int]]:
        """Return each chunk's first frame and the frame after its last, in as few chunks as possible.

        `extends` are the lengths of the videos that this one continues, the shortest first. Their chunks stay the same.
        """
        window = self.window_at(frame_rate, grid)
        overlap = grid.frames_in(self.overlap)
        begin = 0
        spans: list[tuple[int, int]] = []
        for end in (*extends, num_frames):
            starts = range(begin, max(end - overlap, 1), window - overlap)
            if self.has_equal_chunks:
                spans += _equal_spans(begin, end, count=len(starts), overlap=overlap, time=grid.time)
            else:
                spans += [(start, min(start + window, end)) for start in starts]
            begin = end - overlap
        return spans


def _equal_spans(begin: int, end: int, *, count: int, overlap: int, time: int) -> list[tuple[int, int]]:
    """Cover frames with `count` chunks that differ by one latent frame at most, the longer ones first."""
    latents_per_chunk, longer_chunks = divmod((end - begin - overlap) // time, max(count, 1))
    starts = [begin + time * (index * latents_per_chunk + min(index, longer_chunks)) for index in range(count)]
    ends = [*(start + overlap for start in starts[1:]), end]
    return list(zip(starts, ends, strict=False))


UNCHAINED = Chaining(window=2**31, overlap=0)  # for models that make every video in one piece
