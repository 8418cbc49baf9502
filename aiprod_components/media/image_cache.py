"""Keep the pictures that a stage has read last: a video in two stages needs each at two sizes."""

from collections.abc import Callable, Hashable

import numpy as np

from aiprod_components.byte_cache import ByteCache

MAX_BYTES = 128_000_000  # one picture of 8K, or three of 12 megapixels
MIN_BYTES = 1_000_000  # that a picture counts for, so that tiny ones do not pile up


class ImageMemory:
    """Decoded pictures, for several threads. Beyond `max_bytes` the longest unused are dropped."""

    def __init__(self, max_bytes: int = MAX_BYTES) -> None:
        self._kept = ByteCache[Hashable, np.ndarray](max_bytes)

    def get(self, key: Hashable, read: Callable[[], np.ndarray]) -> np.ndarray:
        """Return the pixels, which nobody may change."""
        return self._kept.get_or_read(key, read, measure=lambda pixels: max(pixels.nbytes, MIN_BYTES))
