"""Describe a file that is sent over gRPC in chunks.

Normally the front, our layer in Serve's proxy, reads the file and sends the chunks. Without the front, the ingress does.
"""

import json
from dataclasses import asdict, dataclass

from deployments.api.proto.aiprod.v1 import video_pb2 as pb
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
    size: int = 0  # bytes of the whole file, or 0 in a stream
    etag: str = ""
    shift: int = 0  # added to an offset in the file, to get the offset in the video that the client receives

    def chunk(self, data: bytes, offset: int) -> pb.VideoChunk:
        return pb.VideoChunk(data=data, offset=offset + self.shift, media_type=self.media_type, size=self.size, etag=self.etag)

    def SerializeToString(self) -> bytes:  # noqa: N802 Serve calls this method on every message that a replica yields
        return MAGIC_PREFIX + json.dumps(asdict(self)).encode()

    @classmethod
    def parse(cls, serialized: bytes) -> "FileChunks | None":
        """Parse a serialized FileChunks. Return None for an ordinary message."""
        if not serialized.startswith(MAGIC_PREFIX):
            return None
        fields = json.loads(serialized.removeprefix(MAGIC_PREFIX))
        return cls(FileRange(**fields.pop("file")), **fields)
