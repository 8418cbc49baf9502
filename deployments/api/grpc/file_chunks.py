"""Define the message with which the ingress asks the front to send a file to a gRPC client in chunks.

The front is our code inside Serve's proxy (`api/front/`). It reads a large file itself, so the file's bytes need not
pass through the ingress. If the proxy runs without the front, the ingress reads the file and sends the chunks.
"""

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass

from aiprod_client import video_pb2 as pb
from deployments.service.file_ranges import FileRange

MAGIC_PREFIX = b"\0"  # marks a serialized FileChunks: no protobuf message begins with this byte


@dataclass(frozen=True)
class FileChunks:
    """Tells the front to send a byte range of a file.

    The ingress yields a FileChunks in place of a protobuf message, and the front replaces it by VideoChunk messages.
    The fields other than `file` fill in those messages.
    """

    file: FileRange
    media_type: str
    size: int = 0  # bytes of the whole file, or 0 if the video is streamed while it is made
    etag: str = ""
    # In a stream, the file holds only a part of the video. An offset in the file plus `shift` is the offset in the video.
    shift: int = 0
    warnings: Sequence[str] = ()  # sent in the first chunk only

    def chunk(self, data: bytes, offset: int) -> pb.VideoChunk:
        warnings = self.warnings if offset == self.file.start else ()
        return pb.VideoChunk(
            data=data, offset=offset + self.shift, media_type=self.media_type, size=self.size, etag=self.etag, warnings=warnings
        )

    def SerializeToString(self) -> bytes:  # noqa: N802 Serve calls this method on every message that a replica yields
        return MAGIC_PREFIX + json.dumps(asdict(self)).encode()

    @classmethod
    def parse(cls, serialized: bytes) -> "FileChunks | None":
        """Parse a serialized FileChunks. Return None for an ordinary message."""
        if not serialized.startswith(MAGIC_PREFIX):
            return None
        fields = json.loads(serialized.removeprefix(MAGIC_PREFIX))
        return cls(FileRange(**fields.pop("file")), **fields)
