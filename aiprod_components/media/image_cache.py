"""Cache the images that a stage decoded most recently. Two-stage generation needs each image twice, at two sizes."""

from collections.abc import Callable, Hashable

import numpy as np

from aiprod_components.byte_cache import ByteCache

MAX_BYTES = 128_000_000  # one image of 8K, or three of 12 megapixels
MIN_BYTES = 1_000_000  # each image counts as at least this many bytes, so that tiny ones do not pile up


class ImageCache:
    """A thread-safe LRU cache of decoded images, limited to `max_bytes`."""

    def __init__(self, max_bytes: int = MAX_BYTES) -> None:
        self._cached = ByteCache[Hashable, np.ndarray](max_bytes)

    def get(self, key: Hashable, read: Callable[[], np.ndarray]) -> np.ndarray:
        """Return the cached pixels, or call `read` for them. Callers must not modify them."""
        return self._cached.get_or_read(key, read, measure=lambda pixels: max(pixels.nbytes, MIN_BYTES))
