"""the file that is asked for -> the settings that make it; a finished video -> that file, or one named by the prompt"""

import io
import os
import sys
from collections.abc import Iterable
from dataclasses import replace
from itertools import count, pairwise
from pathlib import Path

from aiprod_client.settings import VideoSettings
from aiprod_components.errors import InvalidRequestError
from aiprod_components.generated import mark_as_generated
from aiprod_components.words import words_in

ENDINGS = {
    "video/mp4": ".mp4",
    "image/png": ".png",
    "image/webp": ".webp",
    "image/jpeg": ".jpg",
    "audio/mp4": ".m4a",
    "audio/wav": ".wav",
}
GIF = ".gif"
STDOUT = "-"
# The end of a file's name -> the output format that it is made from.
FORMATS = {GIF: "mp4", ".jpg": "jpeg"} | {f".{name}": name for name in ("mp4", "png", "jpeg", "webp", "m4a", "wav")}
PICTURES = ("png", "jpeg", "webp")
MOST_WORDS, LONGEST_NAME = 8, 60  # of a file's name


def is_stdout(path: Path | None) -> bool:
    return str(path) in (STDOUT, "/dev/stdout")


def check_media_output(path: Path, *, as_json: bool = False) -> None:
    """Raise InvalidRequestError if no video can be written there. It may be stdout."""
    if not is_stdout(path):
        check_output(path)
    elif as_json:
        raise InvalidRequestError(f"--json and -o {path} both write to stdout; name a file", field="output")
    elif sys.stdout.isatty():
        raise InvalidRequestError("a terminal cannot show a video; add `| ffplay -`, or name a file with -o", field="output")


def refuse_dash(path: Path | None) -> None:
    """Raise InvalidRequestError for `-` as the name of what cannot go to stdout."""
    if str(path) == STDOUT:
        raise InvalidRequestError("this command cannot write to stdout (-); name a path", field="output")


def check_output(path: Path) -> None:
    """Raise InvalidRequestError if no file can be written there."""
    refuse_dash(path)
    if not path.parent.is_dir():
        raise InvalidRequestError(f"folder {path.parent} does not exist; make it first", field="output")
    if path.is_dir():
        raise InvalidRequestError(f"{path} is a folder; name a file in it", field="output")


def new_file(prompt: str, media_type: str) -> Path:
    """Return a file of the current folder that is named by the prompt and does not exist yet."""
    name = "-".join(words_in(prompt.lower())[:MOST_WORDS])[:LONGEST_NAME].strip("-") or "video"
    ending = ENDINGS.get(media_type, ".mp4")
    names = (Path(f"{name}{f'-{number}' if number > 1 else ''}{ending}") for number in count(1))
    return next(path for path in names if not path.exists())


def write_output(data: bytes, path: Path) -> int:
    """Write a file as it is, or an mp4 as a GIF if the path ends so. Return its size."""
    if is_stdout(path):
        write_stdout([data])
        return len(data)
    size = path.write_bytes(_as_gif(data) if path.suffix.lower() == GIF and not data.startswith(b"GIF") else data)
    mark_as_generated(path)
    return size


def write_stdout(pieces: Iterable[bytes]) -> None:
    """Pass each piece on at once, until the reader closes the pipe."""
    try:
        for data in pieces:
            sys.stdout.buffer.write(data)
            sys.stdout.buffer.flush()
    except BrokenPipeError:  # what is still buffered must not fail again at the exit
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def _as_gif(video: bytes) -> bytes:
    import av

    with av.open(io.BytesIO(video), "r") as container:
        stream = container.streams.video[0]
        rate = float(stream.average_rate or 25)
        frames = [frame.to_image() for frame in container.decode(stream)]
    # A GIF counts hundredths of a second: each frame ends at the nearest one, so that the whole lasts as long as the video.
    ends = [round(100 * number / rate) for number in range(len(frames) + 1)]
    file = io.BytesIO()
    first, *others = [frame.quantize(256) for frame in frames]
    durations = [10 * (end - begin) for begin, end in pairwise(ends)]
    first.save(file, "GIF", save_all=True, append_images=others, duration=durations, loop=0, optimize=False)
    return file.getvalue()


def as_named(settings: VideoSettings, output: Path) -> VideoSettings:
    """Take the format from the file's name, unless the settings have one."""
    ending = output.suffix.lower()
    if ending == GIF and settings.output_format not in (None, "mp4"):
        raise InvalidRequestError(f"{output} is made from an mp4; leave out --output-format", field="output")
    if settings.output_format is not None or not ending:
        return settings
    if ending not in FORMATS:
        raise InvalidRequestError(f"{output} must end in {', '.join(FORMATS)}, or say --output-format", field="output")
    return replace(settings, output_format=FORMATS[ending])


def for_a_picture(settings: VideoSettings) -> VideoSettings:
    """Ask for one frame where the format has no more."""
    if settings.output_format == "jpg":
        settings = replace(settings, output_format="jpeg")
    if settings.output_format not in PICTURES or "seconds" in settings.more:
        return settings
    if settings.num_frames not in (None, 1):
        kind = settings.output_format
        raise InvalidRequestError(
            f"a {kind} has one frame, got --frames {settings.num_frames}; leave it out, or write an .mp4", field="frames"
        )
    return replace(settings, num_frames=1)
