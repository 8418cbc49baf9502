"""Walk the boxes of an mp4, AVIF or HEIC file (ISO/IEC 14496-12). Runs in the sandbox, without FFmpeg."""

import io
from collections.abc import Iterator

MAX_BOXES = 10_000  # max boxes parsed at one nesting level

File = io.BytesIO | io.FileIO


def walk_boxes(file: File, begin: int, end: int) -> Iterator[tuple[bytes, int, int]]:
    """Yield each box between the byte offsets `begin` and `end`: its type, and the offsets of its content's start and end.

    Stops after `MAX_BOXES`.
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
        begin = min(begin + size, end) if size >= 8 else end
        yield header[4:8], content, begin


def find_boxes(file: File, begin: int, end: int) -> dict[bytes, tuple[int, int]]:
    """Return where the content of the first box of each type begins and ends, in this part of a file."""
    return {kind: (content, after) for kind, content, after in reversed(list(walk_boxes(file, begin, end)))}
