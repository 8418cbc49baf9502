"""Parse the segments of a JPEG (ITU-T T.81), and complete a file that lacks its end marker.

A segment is a marker (0xFF and a code), a length of two bytes, and content. A scan is one pass of compressed pixel
data. This module runs in the sandbox, the child process that decodes uploads.
"""

import re
from collections.abc import Iterator
from typing import NamedTuple

JPEG_START = b"\xff\xd8"
# Matches the marker that begins a segment. The excluded codes begin no segment: 0x00 escapes a 0xFF in pixel data,
# 0x01 is reserved, 0xD0 to 0xD7 are restart markers within a scan, and 0xFF is padding.
SEGMENT = re.compile(rb"\xff([^\x00\x01\xd0-\xd7\xff])")
SCAN = 0xDA  # marker code for the start of a scan
END = 0xD9  # marker code for the end of the image
FIRST_RESTART = 0xD0  # code of the first restart marker
SEQUENTIAL = (0xC0, 0xC1, 0xC9)  # marker codes for the frame header of a sequential JPEG
PROGRESSIVE = (0xC2, 0xCA)  # the same for a progressive JPEG
COEFFICIENTS = 64  # DCT coefficients per block
RESTARTS = 8  # the number of different restart markers
PREALLOCATED_ZEROS = bytes(64)  # a file that ends in these zeros is taken to be preallocated, but not fully written
# Two different strings of arbitrary bytes. All bytes are below 251, so they contain no marker. `complete_jpeg` appends
# each to a copy of a file without an end marker. If the two copies decode to different images, pixels are missing.
FILLERS = tuple(bytes((step * index + start) % 251 for index in range(256)) for step, start in ((37, 5), (101, 203)))


class Segment(NamedTuple):
    """One segment: its marker code, its start and end offsets in the file, and its content after the length field."""

    marker: int
    begin: int
    end: int
    content: bytes


def walk_segments(data: bytes) -> Iterator[Segment]:
    """Yield the segments up to and including the end marker. Data that a camera has appended after that marker is ignored."""
    at = len(JPEG_START)
    while found := SEGMENT.search(data, at):
        marker = found[1][0]  # the code after 0xFF, as an int
        after = found.end()
        if marker == END:
            yield Segment(END, found.start(), after, b"")
            return
        at = after + int.from_bytes(data[after : after + 2])  # the length includes its own two bytes
        yield Segment(marker, found.start(), at, data[after + 2 : at])


def count_scans(data: bytes) -> int:
    return sum(segment.marker == SCAN for segment in walk_segments(data))


def complete_jpeg(data: bytes) -> list[bytes]:
    """Return the files to decode: a complete file as it is, or two differently padded copies if the end marker is missing.

    A decoder invents the pixels that are missing before an end marker. So no pixels are missing only if both copies
    decode to the same image. Raises ValueError if whole scans are missing.
    """
    parts = [each for each in walk_segments(data) if each.marker in (*SEQUENTIAL, *PROGRESSIVE, SCAN, END)]
    if not parts or parts[-1].marker == END:
        return [data]
    if not _has_all_scans(parts):
        raise ValueError("it ends before its last scan")
    data = (data.rstrip(b"\0") if data.endswith(PREALLOCATED_ZEROS) else data).rstrip(b"\xff")
    # A decoder that waits for a restart marker passes over all else.
    restarts = sum(data.count(bytes((0xFF, FIRST_RESTART + number)), parts[-1].end) for number in range(RESTARTS))
    restart = bytes((0xFF, FIRST_RESTART + restarts % RESTARTS))
    return [data + filler + restart + filler + bytes((0xFF, END)) for filler in FILLERS]


def _has_all_scans(parts: list[Segment]) -> bool:
    """Return whether the scans after a frame's header bring the last bit of every coefficient of every component."""
    frame, *scans = parts
    missing = {component: set(range(COEFFICIENTS)) for component in frame.content[6::3]}
    for scan in scans:
        first, last, bits = scan.content[-3:] if frame.marker in PROGRESSIVE else (0, COEFFICIENTS - 1, 0)
        if bits % 16 == 0:
            for component in missing.keys() & scan.content[1:-3:2]:
                missing[component].difference_update(range(first, last + 1))
    return not any(missing.values())
