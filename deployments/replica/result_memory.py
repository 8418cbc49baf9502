"""Cache a replica's latest results in RAM, keyed by their location in the artifact store."""

from aiprod_components.byte_cache import ByteCache
from deployments.messages.envelope import Sealed

MAX_BYTES = 128_000_000
ENTRY_BYTES = 2_000  # overhead per entry: the key, the envelope and Python's own objects


class ResultMemory:
    """Holds the latest results in RAM, up to `max_bytes`, and evicts the least recently used."""

    def __init__(self, max_bytes: int = MAX_BYTES) -> None:
        self._kept = ByteCache[str, Sealed](max_bytes)

    def get(self, location: str) -> Sealed | None:
        return self._kept.get(location)

    def put(self, location: str, sealed: Sealed) -> None:
        self._kept.put(location, sealed, nbytes=ENTRY_BYTES + sealed.nbytes)
