"""Derive the options of `aiprod generate`, `plan` and similar commands from the fields of VideoSettings.

Each option takes its type from the field, and its help from the field's line in the class's docstring.
"""

import functools
import inspect
import json
import re
from collections.abc import Callable, Iterable
from dataclasses import fields
from pathlib import Path
from typing import Annotated, Any

import typer

from aiprod.cli import exits
from aiprod.cli.terminal import Warn
from aiprod_client.errors import AiprodClientError
from aiprod_client.media import Media, MediaFile
from aiprod_client.settings import FILE_LISTS, FILES, Keyframe, VideoSettings, is_video_id
from aiprod_components.errors import InvalidMediaError, InvalidRequestError, Subcode, with_hint

SETTINGS = {setting.name: setting.type for setting in fields(VideoSettings)}  # each setting's type, by name
# Each setting's help text, by name. The pattern matches the docstring's indented lines of the form "name: text".
HELP = dict(re.findall(r"^ +(\w+): (.+)$", VideoSettings.__doc__ or "", re.MULTILINE))
# The settings whose option has another name. For example, `num_frames` is set by --frames.
OPTION_NAMES = {
    "num_frames": "frames",
    "num_inference_steps": "steps",
    "keyframes": "keyframe",
    "reference_images": "reference_image",
    "reference_videos": "reference_video",
    "reference_sounds": "reference_sound",
    "tracks": "track",
    "loras": "lora",
    "more": "set",  # `more` holds any other fields of the API
}
FLAGS = {name: f"--{OPTION_NAMES.get(name, name).replace('_', '-')}" for name in SETTINGS}  # each setting's option, such as --frames
# The server's error messages name API fields, such as `num_frames`. The command line shows these options in their place.
# A name without an underscore, such as `size`, may be an ordinary word in a message. So only two such names are replaced.
FLAGS_IN_MESSAGES = {name: flag for name, flag in FLAGS.items() if "_" in name or name in ("keyframes", "tracks")} | {
    "input_reference": "--image"
}
# `--set FIELD=VALUE` refuses a setting that has an option of its own. These settings are the exceptions.
ALSO_ALLOWED_IN_SET = {"seconds", "guidance_scale_2", "guidance_interval", "guidance_reuse_after", "boundary_ratio", "flow_shift"}
# The repeatable options, each with its metavar and its help.
REPEATABLE_OPTIONS = {
    "keyframes": ("FRAME=FILE", "An image for a frame of the video."),
    "reference_images": ("FILE", "An image of a person or a thing that the video shows."),
    "reference_videos": ("FILE", "A video that the new one follows: an mp4, mov or webm file. MiniMax-H3 takes several."),
    "reference_sounds": ("FILE", "A voice or music that the video's audio takes up."),
    "tracks": ("FRAME:X,Y…", 'A path that a thing follows, in pixels: "0:30,64 32:100,64".'),
    "loras": ("NAME[=SCALE]", "A LoRA of the family and its scale."),
    "more": ("FIELD=VALUE", "Any other field of the API; the value is JSON or text."),
}
# The settings under each heading of the help, separated by spaces. All others go under the heading INPUTS_SECTION.
SECTIONS = {
    "Model": "model pipeline loras more",
    "Video": "size num_frames seconds fps output_format stream",
    "Sampling": "num_inference_steps guidance_scale guidance_scale_2 boundary_ratio flow_shift negative_prompt seed",
    "Speed and quality": "acceleration guidance_interval guidance_reuse_after draft best_of quality_threshold",
}
INPUTS_SECTION = "Inputs and controls"


def _option(name: str) -> Any:
    """Return the annotated type that makes a setting a typer option."""
    section = next((title for title, names in SECTIONS.items() if name in names.split()), INPUTS_SECTION)
    option = functools.partial(typer.Option, FLAGS[name], rich_help_panel=section)
    if name in REPEATABLE_OPTIONS:
        metavar, text = REPEATABLE_OPTIONS[name]
        return Annotated[list[str] | None, option(metavar=metavar, help=f"{text} Can be repeated.")]
    # In the help, a setting's name in backticks becomes the name of its option.
    text = re.sub(r"`(.*?)`", lambda quoted: FLAGS.get(quoted[1], quoted[1]), HELP.get(name, ""))
    return Annotated[Path | None if name in FILES else SETTINGS[name], option(help=text)]


# `reference_video` has no option of its own: it is set when the option of `reference_videos` is given exactly once.
# `shots` come from the file that `--film` names.
OPTIONS = {name: _option(name) for name in SETTINGS if name not in ("reference_video", "shots")}


def with_option_names(message: str) -> str:
    return re.sub(rf"\b({'|'.join(FLAGS_IN_MESSAGES)})\b", lambda found: FLAGS_IN_MESSAGES[found[0]], message)


def make_warning_printer() -> Warn:
    """Return a function that prints each warning once. Most arrive before the work starts, so the user can still press Ctrl-C."""
    said = set[str]()

    def warn(warnings: Iterable[str]) -> None:
        for warning in warnings:
            if warning not in said:
                said.add(warning)
                exits.warn(with_option_names(warning))

    return warn


def _for_options(error: InvalidRequestError | AiprodClientError) -> str:
    """Return an error's message with the names of options, and the way to give a missing field that has none."""
    field = error.param if isinstance(error, AiprodClientError) else error.field
    needs_set = error.subcode == Subcode.FIELD_MISSING and field not in {"prompt", *OPTIONS, *FLAGS_IN_MESSAGES}
    hint = f"give what has no option by --set, as in --set {field}=VALUE" if needs_set else None
    return with_hint(with_option_names(error.message), hint)


def with_settings(command: Callable[..., None]) -> Callable[..., None]:
    """Replace a command's `settings` parameter by one option per field, and make its errors name options instead of fields."""
    signature = inspect.signature(command)
    own = [parameter for name, parameter in signature.parameters.items() if name != "settings"]
    options = [inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, default=None, annotation=option) for name, option in OPTIONS.items()]

    @functools.wraps(command)
    def collect(**arguments: Any) -> None:
        chosen: dict[str, Any] = {name: arguments.pop(name) for name in OPTIONS}
        chosen |= {name: _checked(chosen[name], key, field=name) for name, (_, key) in FILES.items() if name in chosen}
        chosen |= {name: tuple(_checked(Path(file), key, field=name) for file in chosen[name] or []) for name, key in FILE_LISTS.items()}
        if len(chosen["reference_videos"]) == 1:
            (chosen["reference_video"],) = chosen.pop("reference_videos")
        chosen["keyframes"] = tuple(map(_keyframe, chosen["keyframes"] or []))
        chosen["tracks"] = tuple(map(_track, chosen["tracks"] or []))
        chosen["loras"] = dict_without_repeats(map(read_lora, chosen["loras"] or []), option="--lora")
        values = {name: chosen.pop(name) for name in ALSO_ALLOWED_IN_SET}
        named = [(name, value) for name, value in values.items() if value is not None]
        others = [*map(_other, chosen["more"] or []), *named]
        chosen["more"] = dict_without_repeats(others, option="--set")
        try:
            command(**arguments, settings=VideoSettings(**chosen))
        except (InvalidRequestError, AiprodClientError) as error:
            error.message = _for_options(error)
            raise

    collect.__signature__ = signature.replace(parameters=[*own, *options])  # pyright: ignore[reportAttributeAccessIssue]
    return collect


def _checked(file: Path | None, key: str, *, field: str) -> Media | None:
    """Return the path of a file that can be sent, or a pipe's bytes. The id of a video stays as it is, unless a file has that name."""
    if file is not None and is_video_id(file.as_posix()) and not file.exists():
        return file.as_posix()
    try:
        return None if file is None else MediaFile.checked(file, name=field, key=key).source
    except AiprodClientError as error:
        raise InvalidMediaError(error.message, field=field) from error
    except OSError as error:
        raise InvalidRequestError(f"{field} {file} cannot be read: {error.strerror}", field=field) from error


def _keyframe(text: str) -> Keyframe:
    frame, _, file = text.partition("=")
    if not re.fullmatch(r"\d{1,9}", frame, re.ASCII) or not file:
        raise InvalidRequestError(f"keyframe must be FRAME=FILE, such as 16=middle.png, got {text!r}", field="keyframes")
    image = _checked(Path(file), "image_url", field="keyframe")
    assert image is not None
    return Keyframe(image, int(frame))


def _track(text: str) -> list[tuple[int, float, float]]:
    points = [re.fullmatch(r"(\d{1,9}):(\d{1,9}(?:\.\d{1,9})?),(\d{1,9}(?:\.\d{1,9})?)", point, re.ASCII) for point in text.split()]
    if not points or None in points:
        raise InvalidRequestError(f'track must be points FRAME:X,Y, such as "0:30,64 32:100,64", got {text!r}', field="tracks")
    return [(int(point[1]), float(point[2]), float(point[3])) for point in points if point is not None]


def read_lora(text: str) -> tuple[str, float]:
    name, _, scale = text.partition("=")
    try:
        return name, float(scale or 1)
    except ValueError as error:
        raise InvalidRequestError(f"lora must be NAME or NAME=SCALE, such as style=0.8, got {text!r}", field="loras") from error


def dict_without_repeats(pairs: Iterable[tuple[str, Any]], *, option: str) -> dict[str, Any]:
    """Return the pairs as a dict. Raises InvalidRequestError if `option` gives a name twice."""
    found: dict[str, Any] = {}
    for name, value in pairs:
        if name in found:
            raise InvalidRequestError(f"{option} gives {name} twice; give it once", field=name)
        found[name] = value
    return found


def _other(text: str) -> tuple[str, Any]:
    name, equals, value = text.partition("=")
    if not equals:
        raise InvalidRequestError(f"--set must be FIELD=VALUE, such as sampler=heun, got {text!r}", field="set")
    if name in ("prompt", "input_reference") or name in SETTINGS.keys() - ALSO_ALLOWED_IN_SET:
        raise InvalidRequestError(f"--set {name} is an argument of its own; see --help", field=name)
    try:
        return name, json.loads(value)
    except ValueError:
        return name, value
