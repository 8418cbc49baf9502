"""the latest results of a replica, in memory by location, up to a number of bytes"""

from aiprod_components.byte_cache import ByteCache
from deployments.messages.envelope import Sealed

MAX_BYTES = 128_000_000
ENTRY_BYTES = 2_000  # of each entry beside its value: the location, the envelope and Python's own objects


class ResultMemory:
    """Forgets the result that was used longest ago."""

    def __init__(self, max_bytes: int = MAX_BYTES) -> None:
        self._kept = ByteCache[str, Sealed](max_bytes)

    def get(self, location: str) -> Sealed | None:
        return self._kept.get(location)

    def put(self, location: str, sealed: Sealed) -> None:
        self._kept.put(location, sealed, nbytes=ENTRY_BYTES + sealed.nbytes)
