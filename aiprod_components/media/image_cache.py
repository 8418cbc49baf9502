"""Cache the images that a stage decoded most recently.

Stage 1 and stage 2 need the same input image at different sizes. With the cache, the image is decoded only once.
"""

from collections.abc import Callable, Hashable

import numpy as np

from aiprod_components.byte_cache import ByteCache

MAX_BYTES = 128_000_000  # enough for the pixels of one 8K image, or of three 12-megapixel photos
MIN_BYTES = 1_000_000  # each image counts as at least this many bytes, so that tiny ones do not pile up


class ImageCache:
    """A thread-safe LRU cache of decoded images, limited to `max_bytes`."""

    def __init__(self, max_bytes: int = MAX_BYTES) -> None:
        self._cached = ByteCache[Hashable, np.ndarray](max_bytes)

    def get(self, key: Hashable, read: Callable[[], np.ndarray]) -> np.ndarray:
        """Return the pixels that are cached under `key`, or else call `read` and cache its result. Do not modify the pixels."""
        return self._cached.get_or_read(key, read, measure=lambda pixels: max(pixels.nbytes, MIN_BYTES))
