"""Scan and read local video files of any length ("films"), such as training data. An image counts as a film of one frame.

A child process without rights, the "sandbox", decodes the files with `readers/film_reader.py`. This process receives
only numbers, pixels and audio samples.
"""

import re
import resource
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import takewhile
from math import ceil, isfinite
from pathlib import Path
from threading import Event

import numpy as np
from jaxtyping import Float, UInt8

from aiprod_components.devices.cores import usable_cores
from aiprod_components.errors import DecoderKilledError, InvalidMediaError
from aiprod_components.media.audio import AudioBlock, cut_audio, receive_blocks
from aiprod_components.media.footage import receive_frames
from aiprod_components.media.images import read_image
from aiprod_components.media.masks import Mask, mask_arguments, read_mask, receive_mask
from aiprod_components.media.sandbox.client import Answers, Limits, Task, read_in_sandbox, unreadable_file_error
from aiprod_components.values import InputImage, VideoShape, exact_rate

UNREADABLE_HINT = "save it again as mp4"  # the hint in errors about a file that cannot be read
DAY_SECONDS = 24 * 3600
# The sandbox's time limits. They are long, because a local file may last for hours.
LOCAL_FILE_LIMITS = Limits(cpu_seconds=DAY_SECONDS, wall_seconds=float(DAY_SECONDS))
MAX_SIDE = 65_536  # max width or height accepted from the sandbox
IMAGE_ENDINGS = (".png", ".jpg", ".jpeg", ".webp", ".avif", ".heic", ".heif")
# Patterns for the first bytes of an image, and of a video (mp4 or Matroska). HEIC and AVIF images begin with `ftyp`,
# as mp4 does. The four letters after `ftyp` tell them apart.
IMAGE_SIGNATURE = re.compile(rb"\x89PNG|\xff\xd8\xff|RIFF.{4}WEBP|.{4}ftyp(?:he[iv][cxms]|m[is]f1|avi[fs])", re.DOTALL)
VIDEO_SIGNATURE = re.compile(rb".{4}ftyp|\x1aE\xdf\xa3", re.DOTALL)
SIGNATURE_BYTES = 16  # bytes that are read to recognize a file's type
VARIABLE_RATE_RATIO = 1.9  # the frame rate is variable if some frames last this many times longer than others
SAMPLE_RATE = 48_000  # audio samples per second
MAX_FILES_PER_PROCESS = 256  # max files that one sandbox process reads

# A callback that gets each frame's time in seconds and a thumbnail of the frame.
FrameCallback = Callable[[float, UInt8[np.ndarray, "h w 3"]], None]


@dataclass(frozen=True)
class VideoFileInfo:
    """A file's properties, measured from its frames and not its header: displayed size, duration, and mean frame rate.

    An image lasts 0 seconds. If the header states a wrong duration, `misstated_seconds` is that duration; else it is None.
    """

    width: int
    height: int
    seconds: float
    num_frames: int
    rate: float = 0.0
    has_even_rate: bool = True  # False for a variable frame rate
    is_turned: bool = False  # whether its metadata rotates the frames by 90 degrees, which swaps width and height
    is_hdr: bool = False
    has_sound: bool = False
    misstated_seconds: float | None = None
    is_interlaced: bool = False
    is_animated: bool = False  # set for an animated image, of which only the first frame is read


def scan_video_file(path: Path, *, thumbnail_side: int, on_frame: FrameCallback = lambda at, image: None) -> VideoFileInfo:
    """Decode every frame, and call `on_frame` with its time in seconds and a small image of it, whose longer side is `thumbnail_side`.

    Raises InvalidMediaError, whose `field` is the file's name, when the file is damaged, truncated or not a video.
    """
    with reading(path, _scan_task_kind(path), side=thumbnail_side) as (task, answers):
        return _receive_info(task, answers, thumbnail_side=thumbnail_side, on_frame=on_frame)


def scan_video_files[T](
    paths: Sequence[Path],
    *,
    thumbnail_side: int,
    inspect: Callable[[Path, Callable[[FrameCallback], VideoFileInfo]], T],
    watch: Callable[[], None],
) -> list[T | InvalidMediaError]:
    """Decode many files as `scan_video_file` does, in few processes. Return for each file the result of `inspect`, or the error.

    `inspect(path, decode)` is called for each file, and `decode(on_frame)` does what `scan_video_file` does. `watch` is called
    after each file. Both run in several threads.
    """

    def receive(path: Path, task: Task, answers: Answers) -> T:
        return inspect(path, lambda on_frame: _receive_info(task, answers, thumbnail_side=thumbnail_side, on_frame=on_frame))

    return _read_many(
        [_FileTask(path, _scan_task_kind(path), {"side": thumbnail_side}, partial(receive, path)) for path in paths], watch=watch
    )


def _scan_task_kind(path: Path) -> str:
    return "scan_image" if _holds_image(path) else "scan_film"


def _receive_info(task: Task, answers: Answers, *, thumbnail_side: int, on_frame: FrameCallback) -> VideoFileInfo:
    header = answers.header(task)
    match header:
        case {"small": [int(thumbnail_width), int(thumbnail_height)], "width": int(width), "height": int(height)} if (
            0 < thumbnail_width <= thumbnail_side
            and 0 < thumbnail_height <= thumbnail_side
            and 0 < width <= MAX_SIDE
            and 0 < height <= MAX_SIDE
        ):
            pass
        case _:
            raise unreadable_file_error(task, "it reported an impossible shape")
    times = list[float]()
    while isinstance(at := (answer := answers.header(task)).get("at"), float) and isfinite(at):
        image = np.empty((thumbnail_height, thumbnail_width, 3), np.uint8)
        answers.fill(task, image.reshape(-1).data)
        times.append(at)
        on_frame(at - times[0], image)
    end = answer.get("end")
    if not times or not isinstance(end, float) or not isfinite(end):
        raise unreadable_file_error(task, "it reported an impossible length")
    if task.kind == "scan_image":
        return VideoFileInfo(width, height, 0.0, 1, is_animated=bool(header.get("is_animated")))
    seconds, has_even_rate = _length_of(times, end)
    traits = {name: bool(header.get(name)) for name in ("is_turned", "is_hdr", "is_interlaced", "has_sound")}
    misstated = stated if isinstance(stated := answer.get("misstated"), float) and isfinite(stated) else None
    return VideoFileInfo(width, height, seconds, len(times), len(times) / seconds, has_even_rate, **traits, misstated_seconds=misstated)


def _length_of(times: list[float], end: float) -> tuple[float, bool]:
    """Return the seconds from the first frame to the end of the last, and whether all frames stay about equally long."""
    if len(times) == 1:
        return max(end - times[0], 0.001), True
    gaps = np.diff(times)
    shortest, usual, longest = np.percentile(gaps, (5, 50, 95))
    last = end - times[-1] if end > times[-1] else usual
    return max(float(times[-1] + last - times[0]), 0.001), bool(longest < VARIABLE_RATE_RATIO * shortest)


def is_image(path: Path) -> bool:
    """Return whether a file is named like an image."""
    return path.suffix.lower() in IMAGE_ENDINGS


def _holds_image(path: Path) -> bool:
    """Return whether a file is read as an image: by its first bytes, and by its name where they do not tell."""
    beginning = _beginning_of(path)
    return bool(IMAGE_SIGNATURE.match(beginning)) or (is_image(path) and not VIDEO_SIGNATURE.match(beginning))


def _beginning_of(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            return file.read(SIGNATURE_BYTES)
    except OSError:  # whoever reads it says why
        return b""


def read_film(path: Path, shape: VideoShape, *, start: int = 0) -> UInt8[np.ndarray, "T H W 3"]:
    """Return frames in this size and rate from number `start` on: for each time the nearest one, cropped to its middle."""
    return _stack_frames(stream_film(path, shape, start=start), shape)


def read_films(films: Sequence[tuple[Path, VideoShape, int]]) -> list[UInt8[np.ndarray, "T H W 3"] | None]:
    """Do what `read_film` does for each path, shape and start, in one process. Starting that takes longer than a small film.

    A film that this process has not read is None. `read_film` then reads it, or says why it cannot.
    """

    def receive(shape: VideoShape, task: Task, answers: Answers) -> UInt8[np.ndarray, "T H W 3"]:
        return _stack_frames(receive_frames(task, answers, num_frames=shape.num_frames, height=shape.height, width=shape.width), shape)

    orders = [_FileTask(path, "read_film", _film_arguments(shape, start), partial(receive, shape)) for path, shape, start in films]
    results = [None if isinstance(result, InvalidMediaError) else result for result in _read_together(orders)]
    return results + [None] * (len(films) - len(results))


def _stack_frames(incoming: Iterable[tuple[UInt8[np.ndarray, "H W 3"], int]], shape: VideoShape) -> UInt8[np.ndarray, "T H W 3"]:
    frames = np.empty((shape.num_frames, shape.height, shape.width, 3), np.uint8)
    filled = 0
    for frame, times in incoming:
        frames[filled : filled + times] = frame
        filled += times
    return frames[:filled]


def _film_arguments(shape: VideoShape, start: int) -> dict[str, object]:
    period = str(1 / exact_rate(shape.frame_rate))
    return {"num_frames": shape.num_frames, "height": shape.height, "width": shape.width, "period": period, "start": start}


def stream_film(path: Path, shape: VideoShape, *, start: int = 0) -> Iterator[tuple[UInt8[np.ndarray, "H W 3"], int]]:
    """Yield what `read_film` returns frame by frame, each with the number of times that it is shown."""
    if _holds_image(path):
        yield read_image(_open(path), height=shape.height, width=shape.width, field=path.name)[0, 0], shape.num_frames
        return
    with reading(path, "read_film", **_film_arguments(shape, start)) as (task, answers):
        yield from receive_frames(task, answers, num_frames=shape.num_frames, height=shape.height, width=shape.width)


def read_film_mask(path: Path, shape: VideoShape) -> Mask:
    """Read an image or a film as the mask of a video of this shape."""
    if _holds_image(path):
        return read_mask(_open(path), shape, field=path.name)
    with reading(path, "read_mask_video", **mask_arguments(shape)) as (task, answers):
        return receive_mask(task, answers, shape)


def read_film_audio(path: Path, *, seconds: float, start: float = 0.0) -> Float[np.ndarray, "2 N"]:
    """Return stereo samples at SAMPLE_RATE from the second `start` on, with silence where the audio track has none.

    Raises InvalidMediaError when the file has no audio that can be decoded.
    """
    (samples,) = stream_film_audio(path, [(start, start + seconds)])
    return samples


def stream_film_audio(path: Path, spans: Iterable[tuple[float, float]]) -> Iterator[Float[np.ndarray, "2 N"]]:
    """Yield what `read_film_audio` returns for each span of seconds, in rising order. One span is in memory at a time."""
    with reading(path, "read_film_audio") as (task, answers):
        incoming = receive_blocks(task, answers, any_length=True)
        buffered = list[AudioBlock]()
        for begin, end in spans:
            while (not buffered or buffered[-1].start < end) and (block := next(incoming, None)) is not None:
                buffered.append(block)
            buffered = [block for block in buffered if block.start + block.samples.shape[1] / block.rate > begin]
            samples = cut_audio(buffered, sample_rate=SAMPLE_RATE, start=begin, seconds=end - begin, task=task)
            # Surround channels can add up to more than full scale, which encoding would clip.
            yield samples / np.abs(samples).max(initial=1.0)


def measure_peaks(beginnings: Sequence[tuple[Path, float]]) -> list[float | InvalidMediaError]:
    """Return the peak sample within each file's given first seconds, or why its audio cannot be read. Files share processes."""

    def receive(seconds: float, task: Task, answers: Answers) -> float:
        blocks = list(receive_blocks(task, answers, any_length=True))
        return float(np.abs(cut_audio(blocks, sample_rate=SAMPLE_RATE, start=0.0, seconds=seconds, task=task)).max(initial=0.0))

    orders = [_FileTask(path, "read_film_audio", {"until": seconds}, partial(receive, seconds)) for path, seconds in beginnings]
    return _read_many(orders, watch=lambda: None)


@dataclass(frozen=True)
class _FileTask[T]:
    """A file, the sandbox's task for it, and the function that takes the answers."""

    path: Path
    kind: str
    arguments: dict[str, object]
    receive: Callable[[Task, Answers], T]


def _read_many[T](orders: Sequence[_FileTask[T]], *, watch: Callable[[], None]) -> list[T | InvalidMediaError]:
    """Divide the files among as many threads as there are processors. A confined process opens nothing, so all its files are open."""
    threads = usable_cores()
    is_over = Event()
    open_files = resource.getrlimit(resource.RLIMIT_NOFILE)[0] // 2 // threads
    size = max(min(ceil(len(orders) / threads), open_files, MAX_FILES_PER_PROCESS), 1)

    def read(first: int) -> list[T | InvalidMediaError]:
        batch = orders[first : first + size]
        results = list[T | InvalidMediaError]()
        while len(results) < len(batch) and not is_over.is_set():
            with closing(_read_together(batch[len(results) :])) as incoming:
                for result in takewhile(lambda _: not is_over.is_set(), incoming):
                    results.append(result)
                    watch()
        return results

    with ThreadPoolExecutor(threads) as pool:
        try:
            return [result for results in pool.map(read, range(0, len(orders), size)) for result in results]
        finally:
            is_over.set()  # or Ctrl-C would wait for hundreds of files


def _read_together[T](orders: Sequence[_FileTask[T]]) -> Generator[T | InvalidMediaError]:
    """Yield the results of one process until it is lost, and at least one. Only its first file is blamed for that: others try again."""
    with ExitStack() as stack:
        tasks = list[Task | InvalidMediaError]()
        descriptors = list[int]()
        for order in orders:
            try:
                descriptors.append(stack.enter_context(order.path.open("rb", buffering=0)).fileno())
                tasks.append(_task(order.path, order.kind, {"descriptor": descriptors[-1], **order.arguments}))
            except OSError as error:
                tasks.append(_unopened(order.path, error))
        sent = [task for task in tasks if isinstance(task, Task)]
        answers = stack.enter_context(read_in_sandbox(sent, limits=LOCAL_FILE_LIMITS, descriptors=descriptors))
        for order, task in zip(orders, tasks, strict=True):
            try:
                yield order.receive(task, answers) if isinstance(task, Task) else task
            except InvalidMediaError as error:
                if answers.has_refused or task is sent[0]:
                    yield error
                if not answers.has_refused:
                    return
            except DecoderKilledError:
                if task is sent[0]:
                    raise
                return


def _task(path: Path, kind: str, arguments: dict[str, object]) -> Task:
    """An image's first bytes tell the sandbox whether to load HEIC's decoder."""
    return Task(kind, path.name, _beginning_of(path) if kind == "scan_image" else b"", UNREADABLE_HINT, arguments)


def _open(path: Path) -> InputImage:
    try:
        return InputImage(path.read_bytes())
    except OSError as error:
        raise _unopened(path, error) from error


@contextmanager
def reading(path: Path, kind: str, **arguments: object) -> Iterator[tuple[Task, Answers]]:
    """Let a sandbox do one task with an open file."""
    try:
        file = path.open("rb")
    except OSError as error:
        raise _unopened(path, error) from error
    with file:
        task = _task(path, kind, {"descriptor": file.fileno(), **arguments})
        with read_in_sandbox([task], limits=LOCAL_FILE_LIMITS, descriptors=[file.fileno()]) as answers:
            yield task, answers


def _unopened(path: Path, error: OSError) -> InvalidMediaError:
    return InvalidMediaError.about(path.name, f"cannot be opened: {error.strerror}")
