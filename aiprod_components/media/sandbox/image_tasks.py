"""Implement the sandbox child's tasks for images. They need no FFmpeg, so a child that reads only images starts faster."""

import io
from collections.abc import Iterator
from typing import Any, NamedTuple

from aiprod_components.media.readers.image_decoder import MAX_PIXELS_TOGETHER, decode_image, decode_mask, fit_image, is_animated

Answer = tuple[dict[str, Any], bytes]  # one message to the parent: a header that is sent as JSON, and raw bytes such as pixels


class Upload(NamedTuple):  # not a dataclass: importing that module would take a third of the child's startup time
    """A task's file: its bytes, and the name of the request field that it came in."""

    data: bytes
    field: str


class ImageReaders:
    """Has one method for each kind of image task, named like `Task.kind`. Each yields the task's answers.

    They raise InvalidMediaError, or MemoryError at the sandbox's memory limit.
    """

    def __init__(self) -> None:
        self._pixels = 0  # total pixels of the images checked so far

    def check_image(self, upload: Upload) -> Iterator[Answer]:
        image = decode_image(upload.data, field=upload.field, max_pixels=MAX_PIXELS_TOGETHER - self._pixels)
        self._pixels += image.width * image.height
        yield {"width": image.width, "height": image.height, "is_animated": is_animated(upload.data)}, b""

    def read_image(self, upload: Upload, *, height: int, width: int) -> Iterator[Answer]:
        image = decode_image(upload.data, field=upload.field)
        yield {}, fit_image(image, height=height, width=width).tobytes()

    def read_mask(self, upload: Upload, *, height: int, width: int) -> Iterator[Answer]:
        mask, has_more = decode_mask(upload.data, field=upload.field, height=height, width=width)
        yield {"is_animated": has_more}, mask.tobytes()

    def watch_image(self, upload: Upload, *, descriptor: int, side: int) -> Iterator[Answer]:
        """Send the same answers as `watch_film` does for a video of one frame. `side` is the thumbnail's max side."""
        data = io.FileIO(descriptor, closefd=False).readall()
        image = decode_image(data, field=upload.field)
        properties = {"width": image.width, "height": image.height, "is_animated": is_animated(data)}
        image.thumbnail((side, side))
        yield properties | {"small": image.size}, b""
        yield {"at": 0.0}, image.tobytes()
        yield {"end": 0.0}, b""

    def read_whole_image(self, upload: Upload) -> Iterator[Answer]:
        image = decode_image(upload.data, field=upload.field)
        yield {"height": image.height, "width": image.width}, image.tobytes()
