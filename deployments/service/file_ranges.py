"""Describe a byte range of a stored file, which an ingress returns instead of the bytes of a large file.

The front, our layer in Serve's proxy, then fetches and sends them (`api/front/downloads.py`).
"""

from dataclasses import dataclass

VIA_FRONT_KEY = "aiprod-front"  # key in a request's ASGI scope or gRPC metadata: the request has come through the front
FILE_RANGE_KEY = "aiprod-file"  # key in an ASGI message: the range to send
CHUNK_BYTES = 256 * 1024  # size of one message to a client


@dataclass(frozen=True)
class FileRange:
    """Names the bytes of a file in the artifact store, from `start` up to `end` (excluded)."""

    key: str
    start: int
    end: int

    @property
    def is_large(self) -> bool:
        """Return whether the range is worth leaving to the front, which costs another call."""
        return self.end - self.start > CHUNK_BYTES
