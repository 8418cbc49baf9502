"""Watch and read files of any length, which the sandbox decodes (`film_reader`); this process sees only numbers, pixels and samples.

Pictures are films of one frame.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from math import isfinite
from pathlib import Path

import numpy as np
from jaxtyping import Float, UInt8
from PIL import Image

from aiprod_components.errors import InvalidMediaError
from aiprod_components.media.footage import receive_frames
from aiprod_components.media.pictures import read_picture, read_whole_picture
from aiprod_components.media.sandbox import Answers, Limits, Task, read_in_sandbox, unreadable
from aiprod_components.media.sounds import Block, cut_sound, receive_blocks
from aiprod_components.values import Picture, VideoShape, exact_rate

REMEDY = "save it again as mp4"
DAY = 24 * 3600
PATIENT = Limits(cpu_seconds=DAY, wall_seconds=float(DAY))
MAX_SIDE = 65_536  # of a size that the sandbox reports
PICTURE_ENDINGS = (".png", ".jpg", ".jpeg", ".webp", ".avif")
UNEVEN = 1.9  # how much longer some frames stay than others where the rate is variable
SAMPLE_RATE = 48_000

See = Callable[[float, UInt8[np.ndarray, "h w 3"]], None]


@dataclass(frozen=True)
class Film:
    """What a file's frames say, whatever its header claims: its size as it is shown, its length, and the mean number of frames a second.

    A picture lasts 0 seconds. `misstated_seconds` is the length that the header claims, where the file has another.
    """

    width: int
    height: int
    seconds: float
    num_frames: int
    rate: float = 0.0
    has_even_rate: bool = True
    is_turned: bool = False
    is_hdr: bool = False
    has_sound: bool = False
    misstated_seconds: float | None = None


def watch_film(path: Path, *, side: int, see: See = lambda at, picture: None) -> Film:
    """Decode every frame, and call `see` with its time in seconds and a small picture of it, whose longer side is `side`.

    Raises InvalidMediaError, whose `field` is the file's name, when the file is damaged, truncated or not a video.
    """
    if is_picture(path):
        return _look_at(path, side=side, see=see)
    with _reading(path, "watch_film", side=side) as (task, answers):
        facts = answers.header(task)
        match facts:
            case {"small": [int(across), int(down)], "width": int(width), "height": int(height)} if (
                0 < across <= side and 0 < down <= side and 0 < width <= MAX_SIDE and 0 < height <= MAX_SIDE
            ):
                pass
            case _:
                raise unreadable(task, "it reported an impossible shape")
        times = list[float]()
        while isinstance(at := (answer := answers.header(task)).get("at"), float) and isfinite(at):
            picture = np.empty((down, across, 3), np.uint8)
            answers.fill(task, picture.reshape(-1).data)
            times.append(at)
            see(at - times[0], picture)
        end = answer.get("end")
        if not times or not isinstance(end, float) or not isfinite(end):
            raise unreadable(task, "it reported an impossible length")
    seconds, has_even_rate = _length_of(times, end)
    traits = {name: bool(facts.get(name)) for name in ("is_turned", "is_hdr", "has_sound")}
    misstated = stated if isinstance(stated := answer.get("misstated"), float) and isfinite(stated) else None
    return Film(width, height, seconds, len(times), len(times) / seconds, has_even_rate, **traits, misstated_seconds=misstated)


def _length_of(times: list[float], end: float) -> tuple[float, bool]:
    """Return the seconds from the first frame to the end of the last, and whether all frames stay about equally long."""
    if len(times) == 1:
        return max(end - times[0], 0.001), True
    gaps = np.diff(times)
    shortest, usual, longest = np.percentile(gaps, (5, 50, 95))
    last = end - times[-1] if end > times[-1] else usual
    return max(float(times[-1] + last - times[0]), 0.001), bool(longest < UNEVEN * shortest)


def is_picture(path: Path) -> bool:
    return path.suffix.lower() in PICTURE_ENDINGS


def read_film(path: Path, shape: VideoShape) -> UInt8[np.ndarray, "T H W 3"]:
    """Return the file's first frames in this size and rate: for each time the frame that is nearest to it, cropped to its middle."""
    return np.concatenate([np.repeat(frame[None], times, axis=0) for frame, times in stream_film(path, shape)])


def stream_film(path: Path, shape: VideoShape) -> Iterator[tuple[UInt8[np.ndarray, "H W 3"], int]]:
    """Yield what `read_film` returns frame by frame, each with the number of times that it is shown."""
    if is_picture(path):
        yield read_picture(_open(path), height=shape.height, width=shape.width, field=path.name)[0, 0], shape.num_frames
        return
    asked = {"num_frames": shape.num_frames, "height": shape.height, "width": shape.width, "period": str(1 / exact_rate(shape.frame_rate))}
    with _reading(path, "read_film", **asked) as (task, answers):
        yield from receive_frames(task, answers, num_frames=shape.num_frames, height=shape.height, width=shape.width)


def read_film_sound(path: Path, *, seconds: float) -> Float[np.ndarray, "2 N"]:
    """Return stereo samples at SAMPLE_RATE from the first frame on, with silence where the sound track has none.

    Raises InvalidMediaError when the file has no sound that can be decoded.
    """
    (samples,) = stream_film_sound(path, [(0.0, seconds)])
    return samples


def stream_film_sound(path: Path, spans: Iterable[tuple[float, float]]) -> Iterator[Float[np.ndarray, "2 N"]]:
    """Yield what `read_film_sound` returns for each span of seconds, in rising order. One span is in memory at a time."""
    with _reading(path, "read_film_sound") as (task, answers):
        coming, held = receive_blocks(task, answers, any_length=True), list[Block]()
        for begin, end in spans:
            while (not held or held[-1].start < end) and (block := next(coming, None)) is not None:
                held.append(block)
            held = [block for block in held if block.start + block.samples.shape[1] / block.rate > begin]
            samples = cut_sound(held, sample_rate=SAMPLE_RATE, start=begin, seconds=end - begin, task=task)
            # Surround channels can add up to more than full scale, which encoding would clip.
            yield samples / np.abs(samples).max(initial=1.0)


def _look_at(path: Path, *, side: int, see: See) -> Film:
    pixels = read_whole_picture(_open(path), field=path.name)
    small = Image.fromarray(pixels)
    small.thumbnail((side, side))
    see(0.0, np.asarray(small))
    return Film(pixels.shape[1], pixels.shape[0], 0.0, 1)


def _open(path: Path) -> Picture:
    try:
        return Picture(path.read_bytes())
    except OSError as error:
        raise _unopened(path, error) from error


@contextmanager
def _reading(path: Path, kind: str, **arguments: object) -> Iterator[tuple[Task, Answers]]:
    try:
        file = path.open("rb")
    except OSError as error:
        raise _unopened(path, error) from error
    with file:
        task = Task(kind, path.name, b"", REMEDY, {"descriptor": file.fileno(), **arguments})
        with read_in_sandbox([task], limits=PATIENT, descriptors=[file.fileno()]) as answers:
            yield task, answers


def _unopened(path: Path, error: OSError) -> InvalidMediaError:
    return InvalidMediaError(f"{path.name} cannot be opened: {error.strerror}", field=path.name)
