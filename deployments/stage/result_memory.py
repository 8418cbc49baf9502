"""the latest results of a replica, in memory by location, up to a number of bytes"""

from collections import OrderedDict
from threading import Lock

from deployments.messages.envelope import Sealed

MAX_BYTES = 128_000_000
ENTRY_BYTES = 2_000  # of each entry beside its value: the location, the envelope and Python's own objects


class ResultMemory:
    """Forgets the result that was used longest ago."""

    def __init__(self, max_bytes: int = MAX_BYTES) -> None:
        self._kept: OrderedDict[str, Sealed] = OrderedDict()
        self._bytes, self._max = 0, max_bytes
        self._lock = Lock()

    def get(self, location: str) -> Sealed | None:
        with self._lock:
            if location in self._kept:
                self._kept.move_to_end(location)
            return self._kept.get(location)

    def put(self, location: str, sealed: Sealed) -> None:
        with self._lock:
            if location in self._kept:
                return
            self._kept[location] = sealed
            self._bytes += _size(sealed)
            while self._bytes > self._max:
                _, oldest = self._kept.popitem(last=False)
                self._bytes -= _size(oldest)


def _size(sealed: Sealed) -> int:
    return ENTRY_BYTES + sealed.nbytes
