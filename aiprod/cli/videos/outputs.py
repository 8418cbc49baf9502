"""Validate a command's output path, derive the format from it, and write the finished video."""

import os
import re
import sys
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path

from aiprod.cli.groups import ARGUMENTS
from aiprod_client.settings import VideoSettings
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files import user_files
from aiprod_components.files.generated import mark_as_generated
from aiprod_components.words import words_in

# The file extension of each media type.
SUFFIXES = {
    "video/mp4": ".mp4",
    "image/png": ".png",
    "image/webp": ".webp",
    "image/jpeg": ".jpg",
    "audio/mp4": ".m4a",
    "audio/wav": ".wav",
    "application/x-npy": ".npy",
}
GIF = ".gif"
STDOUT = "-"
# The output format to request for each file extension. A GIF is converted from an mp4.
FORMATS = {GIF: "mp4", ".jpg": "jpeg"} | {f".{name}": name for name in ("mp4", "png", "jpeg", "webp", "m4a", "wav", "npy")}
IMAGE_FORMATS = ("png", "jpeg", "webp")  # the output formats that are still images
# Without an output path, the file is named after the prompt. These are the limits of that name, in words and characters.
MAX_WORDS = 8
MAX_NAME_LENGTH = 60
# An output must not overwrite an input file. So every argument of a command is treated as a possible input path, except
# for these parameters, which hold an output path, plain text or a video's id.
NOT_INPUTS = {"output", "out", "save", "prompt", "prompts", "negative_prompt", "video", "user", "metadata"}
# An input path may be only a part of an argument, as in `16=middle.png` or `H100:8,report.json:2`.
FILE_SEPARATORS = re.compile(r"[=,:]")


def is_stdout(path: Path | None) -> bool:
    return str(path) in (STDOUT, "/dev/stdout")


def check_media_output(path: Path | None, *, as_json: bool = False) -> None:
    """Raise InvalidRequestError if no video can be written to `path`.

    The path `-` means stdout, and None means a new file in the current folder. `as_json` says that `--json` was given.
    """
    if path is None:
        if not os.access(os.curdir, os.W_OK):
            raise InvalidRequestError("the current folder is read-only; name a file in another one with -o", field="output")
    elif not is_stdout(path):
        check_output(path)
    elif as_json:
        raise InvalidRequestError(f"--json and -o {path} both write to stdout; name a file", field="output")
    elif sys.stdout.isatty():
        raise InvalidRequestError("a terminal cannot show a video; add `| ffplay -`, or name a file with -o", field="output")


def refuse_stdout(path: Path | None) -> None:
    """Raise InvalidRequestError if the path is `-`. Commands that cannot write to stdout call this."""
    if str(path) == STDOUT:
        raise InvalidRequestError("this command cannot write to stdout (-); name a path", field="output")


def check_output(path: Path) -> None:
    """Raise InvalidRequestError if no file can be written there, or if another argument of the command names that file."""
    refuse_stdout(path)
    user_files.check_output(path, inputs=command_inputs())


def command_inputs() -> Iterator[Path]:
    """Yield every path that the running command's arguments might name as an input. New options are covered without being listed."""
    for name, value in ARGUMENTS.get({}).items():
        if name not in NOT_INPUTS:
            for each in value if isinstance(value, list | tuple) else [value]:
                if isinstance(each, str | Path):
                    text = str(each)
                    yield from map(Path, {text, text.partition("=")[2], *FILE_SEPARATORS.split(text)} - {""})


def write_named_by(prompt: str, data: bytes, media_type: str) -> Path:
    """Write a new file of the current folder that is named by the prompt, and return it."""
    name = "-".join(words_in(prompt.lower())[:MAX_WORDS])[:MAX_NAME_LENGTH].strip("-") or "video"
    path = user_files.write_new(Path(name + SUFFIXES.get(media_type, ".mp4")), data)
    mark_as_generated(path)
    return path


def write_output(data: bytes, path: Path) -> int:
    """Write the file that the user has named: as it is, or an mp4 as a GIF if the path ends so. Return its size."""
    if is_stdout(path):
        write_stdout([data])
        return len(data)
    if path.suffix.lower() == GIF and not data.startswith(b"GIF"):
        from aiprod.cli.videos.gifs import as_gif  # imports PyAV and NumPy, which other outputs do not need

        data = as_gif(data)
    user_files.write_file(path, data)
    mark_as_generated(path)
    return len(data)


def write_stdout(pieces: Iterable[bytes]) -> None:
    """Pass each piece on at once, until the reader closes the pipe."""
    try:
        for data in pieces:
            sys.stdout.buffer.write(data)
            sys.stdout.buffer.flush()
    except BrokenPipeError:  # what is still buffered must not fail again at the exit
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def with_format_of_path(settings: VideoSettings, output: Path) -> VideoSettings:
    """Take the format from the file's name, unless the settings have one."""
    ending = output.suffix.lower()
    if ending == GIF and settings.output_format not in (None, "mp4"):
        raise InvalidRequestError(f"{output} is made from an mp4; leave out --output-format", field="output")
    if settings.output_format is not None or not ending:
        return settings
    if ending not in FORMATS:
        raise InvalidRequestError(f"{output} must end in {', '.join(FORMATS)}, or say --output-format", field="output")
    return replace(settings, output_format=FORMATS[ending])


def with_image_defaults(settings: VideoSettings) -> VideoSettings:
    """Ask for a single frame if the output format is a still image."""
    if settings.output_format == "jpg":
        settings = replace(settings, output_format="jpeg")
    if settings.output_format not in IMAGE_FORMATS or "seconds" in settings.more:
        return settings
    if settings.num_frames not in (None, 1):
        kind = settings.output_format
        raise InvalidRequestError(
            f"a {kind} has one frame, got --frames {settings.num_frames}; leave it out, or write an .mp4", field="frames"
        )
    return replace(settings, num_frames=1)
