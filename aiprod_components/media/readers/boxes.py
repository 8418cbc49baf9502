"""Read the structure of an mp4, AVIF or HEIC file without FFmpeg. This code runs in the sandbox that checks uploads.

Such a file consists of nested "boxes" (ISO/IEC 14496-12). Each box has a size, a four-letter type, and content.
"""

import io
from collections.abc import Iterator

MAX_BOXES = 10_000  # max boxes parsed at one nesting level

File = io.BytesIO | io.FileIO


def walk_boxes(file: File, begin: int, end: int) -> Iterator[tuple[bytes, int, int]]:
    """Yield (type, content start, content end) for each box between the byte offsets `begin` and `end`.

    Boxes nested in these boxes are not yielded. The walk stops after `MAX_BOXES` boxes.
    """
    for _ in range(MAX_BOXES):
        if begin + 8 > end:
            return
        file.seek(begin)
        # A box begins with 4 bytes of size and 4 of type. Size 1 means that a 64-bit size follows, and 0 that the box
        # extends to the end.
        header = file.read(16)
        size = int.from_bytes(header[:4])
        content = begin + 8  # the offset after the header
        if size == 1:
            size = int.from_bytes(header[8:])
            content = begin + 16
        # The next box begins where this box ends, so the new `begin` is also this box's content end.
        # If the size is smaller than the header (0, or invalid), the box extends to `end`.
        begin = min(begin + size, end) if begin + size >= content else end
        yield header[4:8], content, begin


def find_boxes(file: File, begin: int, end: int) -> dict[bytes, tuple[int, int]]:
    """Return (content start, content end) by box type, for the boxes between the byte offsets `begin` and `end`."""
    # The list is reversed so that, of several boxes of one type, the first box is kept.
    return {kind: (content, after) for kind, content, after in reversed(list(walk_boxes(file, begin, end)))}
