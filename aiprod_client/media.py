"""Check the size of an image, a video or an audio file before it is read, and read it in chunks."""

import base64
import os
import stat
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Self

from aiprod_client.errors import AiprodClientError

Media = bytes | str | os.PathLike[str]  # the content of a file, its path, or the id of a video

MAX_IMAGE_BYTES = 32_000_000  # the server's limit for an image
MAX_FILE_BYTES = 500_000_000  # the server's limit for a video or audio
CHUNK_BYTES = 3 * 2**18  # a multiple of 3, so that each chunk can be encoded as base64 alone
# Media types by a file's first bytes. This only labels the data URL; the server checks the file itself.
_MEDIA_TYPES = {b"\x89PNG": "image/png", b"\xff\xd8\xff": "image/jpeg", b"RIFF": "image/webp", b"\x1aE\xdf\xa3": "video/webm"}
_MAGIC_BYTES = max(map(len, _MEDIA_TYPES))
_DEFAULT_MEDIA_TYPE = "application/octet-stream"  # the media type of all other files


@dataclass(frozen=True)
class MediaFile:
    """A file whose size is known. Its content stays on disk until it is sent."""

    source: bytes | Path = field(repr=False)
    size: int
    name: str  # the request's field, for errors
    media_type: str = _DEFAULT_MEDIA_TYPE
    modified_ns: int = 0

    @classmethod
    def checked(cls, media: Media, *, name: str, key: str = "") -> Self:
        """Return the file for the field `name`, whose URL has the `key`, such as `image_url`.

        Raises OSError if it cannot be read, and AiprodClientError if it is too large.
        """
        is_image = key == "image_url"
        limit = MAX_IMAGE_BYTES if is_image else MAX_FILE_BYTES

        def too_large(size: str) -> AiprodClientError:
            path = "" if isinstance(media, bytes) else f" in {os.fspath(media)}"
            way_out = "scale it down, or save it as a JPEG" if is_image else "compress it more or cut it"
            return AiprodClientError(
                f"{name} must be at most {limit // 10**6} MB, got {size}{path}; {way_out}", code="invalid_request", param=name
            )

        if isinstance(media, bytes):
            checked = cls(media, len(media), name, _media_type(media, key))
        else:
            path = Path(media).absolute()
            with Path(media).open("rb") as file:
                status = os.fstat(file.fileno())
                if stat.S_ISREG(status.st_mode) and status.st_size:
                    checked = cls(path, status.st_size, name, _media_type(file.read(_MAGIC_BYTES), key), status.st_mtime_ns)
                else:  # a pipe has no size, and can be read only once
                    data = file.read(limit + 1)
                    if len(data) > limit:
                        raise too_large("more")
                    checked = cls(data, len(data), name, _media_type(data, key))
        if checked.size > limit:
            raise too_large(f"{checked.size:,} bytes")
        return checked

    def chunks(self) -> Iterator[bytes]:
        """Yield the content. Raises AiprodClientError if the file has changed, since a retry must send the same bytes."""
        starts = range(0, self.size, CHUNK_BYTES)
        if isinstance(self.source, bytes):
            yield from (self.source[start : start + CHUNK_BYTES] for start in starts)
            return
        try:
            with self.source.open("rb") as file:
                file.seek(0)  # on macOS, each opening of /dev/stdin shares one position
                for _ in starts:
                    chunk = file.read(CHUNK_BYTES)
                    status = os.fstat(file.fileno())
                    if (status.st_size, status.st_mtime_ns) != (self.size, self.modified_ns):
                        raise self._unusable("has changed while it was sent")
                    yield chunk
        except OSError as error:
            raise self._unusable(f"cannot be read any more ({error.strerror})") from error

    def read(self) -> bytes:
        """Return the whole content."""
        if isinstance(self.source, bytes):
            return self.source
        with self.source.open("rb") as file:
            file.seek(0)
            return file.read()

    @property
    def data_url_prefix(self) -> str:
        return f"data:{self.media_type};base64,"

    def data_url(self) -> str:
        return self.data_url_prefix + base64.b64encode(self.read()).decode()

    def _unusable(self, problem: str) -> AiprodClientError:
        message = f"{self.name} {self.source!s} {problem}; leave the file as it is until the call returns"
        return AiprodClientError(message, code="invalid_media", param=self.name)


def _media_type(content: bytes, key: str) -> str:
    otherwise = "video/mp4" if key == "video_url" else _DEFAULT_MEDIA_TYPE
    return next((kind for start, kind in _MEDIA_TYPES.items() if content.startswith(start)), otherwise)
