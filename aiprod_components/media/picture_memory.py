"""Keep the pictures that a stage has read last: a video in two stages needs each at two sizes."""

from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from threading import Lock

import numpy as np

MAX_BYTES = 128_000_000  # one picture of 8K, or three of 12 megapixels
LEAST_BYTES = 1_000_000  # that a picture counts for, so that tiny ones do not pile up


@dataclass
class _Entry:
    reading: Lock = field(default_factory=Lock)
    pixels: np.ndarray | None = None


class PictureMemory:
    """Decoded pictures, for several threads. Beyond `max_bytes` the longest unused are dropped."""

    def __init__(self, max_bytes: int = MAX_BYTES) -> None:
        self._max_bytes = max_bytes
        self._entries: dict[Hashable, _Entry] = {}
        self._lock = Lock()

    def get(self, key: Hashable, read: Callable[[], np.ndarray]) -> np.ndarray:
        """Return the pixels, which nobody may change. Of threads that ask at once, one reads them."""
        with self._lock:
            entry = self._entries[key] = self._entries.pop(key, None) or _Entry()
        with entry.reading:
            if entry.pixels is None:
                try:
                    entry.pixels = read()
                except BaseException:
                    with self._lock:
                        self._entries.pop(key, None)
                    raise
                self._trim()
            return entry.pixels

    def _trim(self) -> None:
        with self._lock:
            held = 0
            for key, entry in reversed(list(self._entries.items())):
                if entry.pixels is None:
                    continue
                held += max(entry.pixels.nbytes, LEAST_BYTES)
                if held > self._max_bytes:
                    del self._entries[key]
