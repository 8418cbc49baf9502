"""Detect whether a row of a dataset's table selects only a part (a time range or a crop) of its video file.

Such rows are left out, since training does not cut files. But columns such as `start` often just say where a finished clip came
from, and seldom name their unit. So their numbers are compared with the file's length and size.
"""

import re
from collections.abc import Iterator, Mapping
from math import inf, isclose

from aiprod_components.media.films import VideoFileInfo

# Columns by which other trainers' tables select a part of a file. A column of RANGE_COLUMNS holds both the start and the end.
START_COLUMNS = ("start", "start_time", "start_sec", "start_seconds", "start_ms", "start_frame", "frame_start")
END_COLUMNS = ("end", "end_time", "end_sec", "end_seconds", "end_ms", "end_frame", "frame_end")
RANGE_COLUMNS = ("cut", "timestamp", "timestamps")
CROP_COLUMN = "crop"
PART_COLUMNS = (*RANGE_COLUMNS, CROP_COLUMN, *START_COLUMNS, *END_COLUMNS)
NUMBER = re.compile(r"-?\d+(?::\d+)*(?:\.\d+)?")  # also a time, such as 0:01:02.5
DATE = re.compile(r"\d+[-/.]\d+[-/.]\d+")  # a cell with a date holds no time range
TOLERANCE_SECONDS = 0.25  # a range matches the file's duration within this tolerance, since a cut snaps to a frame or a keyframe
TOLERANCE_FRACTION = 0.1  # or within this fraction of the duration
MIN_MILLISECONDS = 500  # a range whose end minus start is below this number is never read as milliseconds


def columns_selecting_part(cells: Mapping[str, str], info: VideoFileInfo) -> list[str]:
    """Return the columns that select only a part of the file that `info` describes; none if the row means the whole file.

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
    start = next((column for column in START_COLUMNS if column in numbers), "")
    end = next((column for column in END_COLUMNS if column in numbers), "")
    if start or end:
        ranges[tuple(filter(None, (start, end)))] = [numbers.get(start, [0.0])[0], numbers.get(end, [inf])[0]]
    for names, (begins, stated_end) in ranges.items():
        ends = stated_end if stated_end > begins else inf  # -1 and 0 stand for the file's end
        # A range selects a part if it matches the file's duration in no possible unit, and starts inside the file in some unit.
        units = _units_of(names[0], cells[names[0]], length=ends - begins, info=info)
        ranges_in_seconds = [(begins * unit, ends * unit) for unit in units]
        is_whole = any(_is_whole(*reading, info=info) for reading in ranges_in_seconds)
        if not is_whole and any(at < info.seconds for at, _ in ranges_in_seconds):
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
