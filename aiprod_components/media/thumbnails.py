"""Make thumbnails and sprite sheets of finished videos and stills.

Never use it for uploads: these are decoded in the sandbox (`footage.py`).
"""

import io
from collections.abc import Iterator
from math import ceil, sqrt

import av
from PIL import Image

from aiprod_components.media.colours import as_rgb

THUMBNAIL_WIDTH = 640
FRAMES_ACROSS = 5  # and down
FRAME_WIDTH, SHEET_SIDE = 160, 2048
QUALITY = 80


def thumbnail_and_sheet(data: bytes, media_type: str) -> tuple[bytes, bytes]:
    """Return the first frame as WebP, at most 640 pixels wide, and up to 25 evenly spaced frames, row by row, as one JPEG.

    Only one decoded frame is in memory at a time.
    """
    wanted = _evenly_spaced(_count(data, media_type))
    across = ceil(sqrt(len(wanted)))
    down = ceil(len(wanted) / across)
    sheet: Image.Image | None = None
    thumbnail = b""
    for place, frame in enumerate(_frames(data, media_type, set(wanted))):
        thumbnail = thumbnail or _encode(_shrink(frame, width=THUMBNAIL_WIDTH, height=None), "WEBP")
        small = _shrink(frame, width=FRAME_WIDTH, height=SHEET_SIDE // FRAMES_ACROSS)
        sheet = sheet or Image.new("RGB", (across * small.width, down * small.height))
        sheet.paste(small, (place % across * small.width, place // across * small.height))
    if sheet is None:
        raise ValueError("the video has no frames")
    return thumbnail, _encode(sheet, "JPEG")


def _evenly_spaced(count: int) -> list[int]:
    shown = min(count, FRAMES_ACROSS**2)
    return [round(place * (count - 1) / max(shown - 1, 1)) for place in range(shown)]


def _count(data: bytes, media_type: str) -> int:
    """Return the number of frames. Our mp4 files have it in their index, those of other servers need not."""
    if media_type != "video/mp4":
        return 1
    with av.open(io.BytesIO(data), "r") as container:
        return container.streams.video[0].frames or sum(packet.size > 0 for packet in container.demux(video=0))


def _frames(data: bytes, media_type: str, wanted: set[int]) -> Iterator[Image.Image]:
    if media_type != "video/mp4":
        yield Image.open(io.BytesIO(data)).convert("RGB")
        return
    with av.open(io.BytesIO(data), "r") as container:
        for number, frame in enumerate(container.decode(video=0)):
            if number in wanted:
                yield as_rgb(frame).to_image()


def _shrink(image: Image.Image, *, width: int, height: int | None) -> Image.Image:
    """Shrink a picture to fit, keeping its aspect ratio."""
    scale = min(1.0, width / image.width, (height or image.height) / image.height)
    return image.resize((max(round(image.width * scale), 1), max(round(image.height * scale), 1)), Image.Resampling.LANCZOS)


def _encode(image: Image.Image, format: str) -> bytes:
    file = io.BytesIO()
    image.save(file, format, quality=QUALITY)
    return file.getvalue()
