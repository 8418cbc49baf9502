"""Describe a file that is sent over gRPC in chunks. The front in Serve's proxy sends the chunks, or without it the ingress."""

import json
from dataclasses import asdict, dataclass

from deployments.api.proto.aiprod.v1 import video_pb2 as pb
from deployments.service.file_ranges import FileRange

MARK = b"\0"  # marks a serialized FileChunks: no protobuf message begins with this byte


@dataclass(frozen=True)
class FileChunks:
    """Describes a byte range of a file, and the fields of its chunks. A chunk's offset is that in the file plus
    `shift`.

    The ingress yields it instead of a message, and the front replaces it by the chunks.
    """

    file: FileRange
    media_type: str
    size: int = 0
    etag: str = ""
    shift: int = 0

    def chunk(self, data: bytes, offset: int) -> pb.VideoChunk:
        return pb.VideoChunk(data=data, offset=offset + self.shift, media_type=self.media_type, size=self.size, etag=self.etag)

    def SerializeToString(self) -> bytes:  # noqa: N802 Serve calls this of every message
        return MARK + json.dumps(asdict(self)).encode()

    @classmethod
    def parse(cls, serialized: bytes) -> "FileChunks | None":
        """Parse a serialized FileChunks. Return None for an ordinary message."""
        if not serialized.startswith(MARK):
            return None
        fields = json.loads(serialized.removeprefix(MARK))
        return cls(FileRange(**fields.pop("file")), **fields)
