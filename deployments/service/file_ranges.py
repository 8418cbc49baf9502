"""Describe a byte range of a stored file, so that a large download need not pass through the ingress.

The ingress responds with a `FileRange` instead of the bytes. The front, our code in Serve's proxy, then reads the bytes
from the artifact store and sends them to the client (`api/front/downloads.py`).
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
        """Whether the front should send this range. For a single chunk, the front's extra call is not worth it."""
        return self.end - self.start > CHUNK_BYTES
