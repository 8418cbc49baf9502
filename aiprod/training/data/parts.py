"""Detect whether a row of a dataset's table selects only a part (a time range or a crop) of its video file.

Training does not cut files, so it leaves out such rows. But a column such as `start` does not always select a part. Often the
clip is already cut, and the column only says where it was in the original video. Such columns also seldom name their unit.
To tell the two cases apart, the row's numbers are compared with the file's duration and size.
"""

import re
from collections.abc import Iterator, Mapping
from math import inf, isclose

from aiprod_components.media.films import VideoFileInfo

# The columns with which tables made for other training tools select a part of a file.
# Each of RANGE_COLUMNS holds both the start and the end.
START_COLUMNS = ("start", "start_time", "start_sec", "start_seconds", "start_ms", "start_frame", "frame_start")
END_COLUMNS = ("end", "end_time", "end_sec", "end_seconds", "end_ms", "end_frame", "frame_end")
RANGE_COLUMNS = ("cut", "timestamp", "timestamps")
CROP_COLUMN = "crop"
PART_COLUMNS = (*RANGE_COLUMNS, CROP_COLUMN, *START_COLUMNS, *END_COLUMNS)
NUMBER = re.compile(r"-?\d+(?::\d+)*(?:\.\d+)?")  # also a time, such as 0:01:02.5
DATE = re.compile(r"\d+[-/.]\d+[-/.]\d+")  # a cell with a date holds no time range
# A range counts as the whole file if its length is close to the file's duration. The larger of these two tolerances
# applies. The match is not exact, since a cut snaps to a frame or a keyframe.
TOLERANCE_SECONDS = 0.25
TOLERANCE_FRACTION = 0.1  # of the range's length or the file's duration, whichever is longer
MIN_MILLISECONDS = 500  # a range without a unit may be in milliseconds only if its end minus its start is at least this


def columns_selecting_part(cells: Mapping[str, str], info: VideoFileInfo) -> list[str]:
    """Return the columns that select only a part of the file that `info` describes. An empty list means the whole file.

    `cells` has the row's text for each of `PART_COLUMNS` that the table has.
    """
    parsed = {column: _numbers_in(cell) for column, cell in cells.items()}
    numbers = {column: found for column, found in parsed.items() if found}
    columns = [CROP_COLUMN] if _is_partial_crop(numbers.get(CROP_COLUMN, []), info) else []
    if info.num_frames == 1:
        return columns
    # The row's time ranges, as [start, end] in an unknown unit, keyed by the columns that state them.
    ranges: dict[tuple[str, ...], list[float]] = {
        (column,): numbers[column][:2] for column in RANGE_COLUMNS if len(numbers.get(column, ())) > 1
    }
    start_column = next((column for column in START_COLUMNS if column in numbers), "")
    end_column = next((column for column in END_COLUMNS if column in numbers), "")
    if start_column or end_column:
        # A missing start is 0, and a missing end is the end of the file.
        start_and_end = [numbers.get(start_column, [0.0])[0], numbers.get(end_column, [inf])[0]]
        ranges[tuple(filter(None, (start_column, end_column)))] = start_and_end
    for names, (start, stated_end) in ranges.items():
        end = stated_end if stated_end > start else inf  # an end of -1 or 0 stands for the file's end
        # Try each unit that the numbers may be in: seconds, frames or milliseconds. A unit is given as its length in seconds.
        units = _units_of(names[0], cells[names[0]], length=end - start, info=info)
        ranges_in_seconds = [(start * unit, end * unit) for unit in units]
        is_whole = any(_is_whole(*time_range, info=info) for time_range in ranges_in_seconds)
        # A range that starts after the file's end in every unit cannot select a part of this file.
        if not is_whole and any(start_seconds < info.seconds for start_seconds, _ in ranges_in_seconds):
            columns += names
    return columns


def _numbers_in(cell: str) -> list[float]:
    found = [] if DATE.search(cell) else NUMBER.findall(re.sub(r"(:\d\d),(?=\d{3}\b)", r"\1.", cell))  # subtitles have a decimal comma
    return [sum(float(part) * 60**place for place, part in enumerate(number.split(":")[::-1][:3])) for number in found]


def _units_of(column: str, cell: str, *, length: float, info: VideoFileInfo) -> Iterator[float]:
    """Yield the seconds of each unit that a column may count in."""
    frame = info.seconds / info.num_frames
    if "frame" in column:
        yield frame
    elif column.endswith("_ms"):
        yield 1e-3
    else:
        yield 1.0
        if "sec" not in column and not re.search(r":|\.\d*[1-9]", cell):
            yield from [frame] if "time" not in column else []
            yield from [1e-3] if MIN_MILLISECONDS <= length < inf else []


def _is_whole(start: float, end: float, *, info: VideoFileInfo) -> bool:
    if start <= 0 and end == inf:
        return True
    return isclose(end - start, info.seconds, rel_tol=TOLERANCE_FRACTION, abs_tol=TOLERANCE_SECONDS)


def _is_partial_crop(numbers: list[float], info: VideoFileInfo) -> bool:
    """Return whether four numbers are a box of another size than the file's, in any of the usual orders."""
    if len(numbers) != 4 or not any(numbers):
        return False
    a, b, c, d = numbers
    sizes = ((b - a, d - c), (c - a, d - b), (c, d), (a, b))
    return not any(abs(width - info.width) <= 2 and abs(height - info.height) <= 2 for width, height in sizes)  # encoders round sides
