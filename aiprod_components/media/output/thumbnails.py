"""Make images of finished videos and stills: thumbnails, sprite sheets and the last frame.

A sprite sheet is one image with a grid of small frames from all over the video.

Never use this module for uploads. An upload may attack the decoder, so it must be decoded in the sandbox (`media/sandbox/`).
"""

import io
from bisect import bisect_right
from collections import deque
from collections.abc import Iterator, Sequence
from itertools import accumulate
from math import ceil, sqrt

import av
import numpy as np
from jaxtyping import UInt8
from PIL import Image

from aiprod_components.media.readers.colours import as_rgb

THUMBNAIL_WIDTH = 640  # max width of a thumbnail, in pixels
FRAMES_ACROSS = 5  # max columns and rows of a sprite sheet
FRAME_WIDTH = 160  # max width of one frame on the sheet, in pixels
SHEET_SIDE = 2048  # max height of the sheet, in pixels
QUALITY = 80  # the encoding quality of WebP and JPEG, from 0 to 100


class Thumbnails:
    """Builds a video's thumbnail and sprite sheet as its frames stream past, without storing them. The video has `count` frames."""

    def __init__(self, count: int) -> None:
        self.frame_indices = _evenly_spaced(count)  # indices of the frames that the sheet shows
        self._seen = 0  # how many frames `add_frames` has received
        self._thumbnail = b""
        self._sheet: Image.Image | None = None

    def add_frames(self, frames: UInt8[np.ndarray, "t H W 3"]) -> None:
        """Process the next frames of the video."""
        for number, frame in enumerate(frames, start=self._seen):
            if number in self.frame_indices:
                self.add(self.frame_indices.index(number), Image.fromarray(frame))
        self._seen += len(frames)

    def add(self, index: int, frame: Image.Image) -> None:
        """Put `frame` into cell `index` of the sheet. It must be the video's frame number `frame_indices[index]`.

        The first frame that is added also becomes the thumbnail.
        """
        columns, rows = _grid(len(self.frame_indices))
        small = _shrink(frame, width=FRAME_WIDTH, height=SHEET_SIDE // FRAMES_ACROSS)
        if self._sheet is None:
            self._thumbnail = _encode(_shrink(frame, width=THUMBNAIL_WIDTH, height=None), "WEBP")
            self._sheet = Image.new("RGB", (columns * small.width, rows * small.height))
        self._sheet.paste(small, (index % columns * small.width, index // columns * small.height))

    def files(self) -> tuple[bytes, bytes]:
        """Return the thumbnail as WebP, and the sprite sheet as JPEG. The sheet has up to 25 evenly spaced frames, row by row."""
        if self._sheet is None:
            raise ValueError("the video has no frames")
        return self._thumbnail, _encode(self._sheet, "JPEG")


def thumbnail_and_sheet(data: bytes, media_type: str) -> tuple[bytes, bytes]:
    """Return `Thumbnails.files` for a video whose raw frames are not at hand. It is decoded one frame at a time."""
    thumbnails = Thumbnails(_count(data, media_type))
    for index, frame in enumerate(_frames(data, media_type, set(thumbnails.frame_indices))):
        thumbnails.add(index, frame)
    return thumbnails.files()


def join_thumbnails(parts: Sequence[tuple[bytes, bytes]], *, lengths: Sequence[int]) -> tuple[bytes, bytes]:
    """Return `Thumbnails.files` for a video from those of its consecutive parts, so that it need not be decoded.

    Each cell shows the nearest frame that its part's sheet has.
    """
    starts = list(accumulate(lengths, initial=0))
    joined = Thumbnails(starts[-1])
    for index, number in enumerate(joined.frame_indices):
        part = bisect_right(starts, number) - 1
        distances = [abs(starts[part] + shown - number) for shown in _evenly_spaced(lengths[part])]
        columns, rows = _grid(len(distances))
        row, column = divmod(distances.index(min(distances)), columns)
        sheet = Image.open(io.BytesIO(parts[part][1]))
        width, height = sheet.width // columns, sheet.height // rows
        joined.add(index, sheet.crop((column * width, row * height, (column + 1) * width, (row + 1) * height)))
    return parts[0][0], joined.files()[1]


def last_frame(data: bytes, media_type: str) -> bytes:
    """Return the last frame as a PNG. Of an mp4, only the frames since its last keyframe are decoded."""
    if media_type != "video/mp4":
        image = Image.open(io.BytesIO(data)).convert("RGB")
    else:
        with av.open(io.BytesIO(data), "r") as container:
            stream = container.streams.video[0]
            container.seek((stream.start_time or 0) + (stream.duration or 0), stream=stream)
            (frame,) = deque(container.decode(stream), maxlen=1)
            image = Image.fromarray(as_rgb(frame).to_ndarray())
    file = io.BytesIO()
    image.save(file, "PNG", compress_level=1)
    return file.getvalue()


def _grid(cells: int) -> tuple[int, int]:
    """Return the columns and rows of a sheet."""
    columns = ceil(sqrt(cells))
    return columns, ceil(cells / columns)


def _evenly_spaced(count: int) -> list[int]:
    shown = min(count, FRAMES_ACROSS**2)
    return [round(index * (count - 1) / max(shown - 1, 1)) for index in range(shown)]


def _count(data: bytes, media_type: str) -> int:
    """Return the number of frames. Our mp4 files have it in their index, those of other servers need not."""
    if media_type != "video/mp4":
        return 1
    with av.open(io.BytesIO(data), "r") as container:
        return container.streams.video[0].frames or sum(packet.size > 0 for packet in container.demux(video=0))


def _frames(data: bytes, media_type: str, frame_indices: set[int]) -> Iterator[Image.Image]:
    if media_type != "video/mp4":
        yield Image.open(io.BytesIO(data)).convert("RGB")
        return
    with av.open(io.BytesIO(data), "r") as container:
        for number, frame in enumerate(container.decode(video=0)):
            if number in frame_indices:
                yield Image.fromarray(as_rgb(frame).to_ndarray())


def _shrink(image: Image.Image, *, width: int, height: int | None) -> Image.Image:
    """Shrink an image to fit, keeping its aspect ratio."""
    scale = min(1.0, width / image.width, (height or image.height) / image.height)
    size = max(round(image.width * scale), 1), max(round(image.height * scale), 1)
    return image.resize(size, Image.Resampling.LANCZOS, reducing_gap=2.0)


def _encode(image: Image.Image, format: str) -> bytes:
    file = io.BytesIO()
    image.save(file, format, quality=QUALITY)
    return file.getvalue()
