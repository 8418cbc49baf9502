"""How an ingress leaves a large file to the front (`api/front/downloads.py`): its answer names a range in the place of the bytes."""

from dataclasses import dataclass

FRONT = "aiprod-front"  # in a request's ASGI scope or gRPC metadata, if it has come through the front
FILE = "aiprod-file"  # in an ASGI message: the range to send
CHUNK_BYTES = 256 * 1024  # of a message to a client


@dataclass(frozen=True)
class FileRange:
    """The bytes of a file in the artifact store, from `start` to before `end`."""

    key: str
    start: int
    end: int

    @property
    def is_large(self) -> bool:
        """Return whether it is worth leaving to the front, which takes a further call."""
        return self.end - self.start > CHUNK_BYTES
