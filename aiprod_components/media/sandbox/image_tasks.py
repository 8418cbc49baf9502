"""Decode images inside the sandbox, the child process without rights that reads untrusted files.

These tasks are separate from `video_tasks.py` because they need no FFmpeg. So a child that reads only images starts faster.
"""

import io
from collections.abc import Iterator
from typing import Any, NamedTuple

from aiprod_components.media.readers.image_decoder import MAX_PIXELS_TOGETHER, decode_image, decode_mask, fit_image, is_animated

SandboxMessage = tuple[dict[str, Any], bytes]  # one message to the parent: a header that is sent as JSON, and raw bytes such as pixels


class Upload(NamedTuple):  # not a dataclass: importing `dataclasses` would take a third of the child's startup time
    """A task's file: its bytes, and the name of the request field that it came in."""

    data: bytes
    field: str


class ImageReaders:
    """Has one method for each kind of image task. The parent process names the method in `Task.kind`.

    Each method yields the messages for the parent. It raises InvalidMediaError, or MemoryError at the sandbox's memory limit.
    """

    def __init__(self) -> None:
        self._pixels = 0  # total pixels of the images checked so far

    def check_image(self, upload: Upload) -> Iterator[SandboxMessage]:
        """Decode an image, and report its size. All images that this child checks share one limit on their pixels."""
        image = decode_image(upload.data, field=upload.field, max_pixels=MAX_PIXELS_TOGETHER - self._pixels)
        self._pixels += image.width * image.height
        yield {"width": image.width, "height": image.height, "is_animated": is_animated(upload.data)}, b""

    def read_image(self, upload: Upload, *, height: int, width: int) -> Iterator[SandboxMessage]:
        image = decode_image(upload.data, field=upload.field)
        yield {}, fit_image(image, height=height, width=width).tobytes()

    def read_mask(self, upload: Upload, *, height: int, width: int) -> Iterator[SandboxMessage]:
        mask, has_more_frames = decode_mask(upload.data, field=upload.field, height=height, width=width)
        yield {"is_animated": has_more_frames}, mask.tobytes()

    def scan_image(self, upload: Upload, *, descriptor: int, side: int) -> Iterator[SandboxMessage]:
        """Report an image's properties and a thumbnail, in the format that `scan_film` in `video_tasks.py` uses for a video.

        The image is read from the open file `descriptor`. `side` is the thumbnail's max width and height.
        """
        data = io.FileIO(descriptor, closefd=False).readall()
        image = decode_image(data, field=upload.field)
        properties = {"width": image.width, "height": image.height, "is_animated": is_animated(data)}
        image.thumbnail((side, side))
        yield properties | {"small": image.size}, b""  # "small" is the thumbnail's size
        yield {"at": 0.0}, image.tobytes()  # the only frame, with its time in seconds
        yield {"end": 0.0}, b""  # the time at which the "video" ends

    def read_whole_image(self, upload: Upload) -> Iterator[SandboxMessage]:
        image = decode_image(upload.data, field=upload.field)
        yield {"height": image.height, "width": image.width}, image.tobytes()
