"""The options of `aiprod generate` and `aiprod plan`: one for each field of VideoSettings"""

import functools
import inspect
import json
import re
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Annotated, Any

import typer

from aiprod_client.errors import AiprodClientError
from aiprod_client.settings import Keyframe, VideoSettings
from aiprod_components.errors import InvalidRequestError

# Setting -> its option. What is left out is the model family's default.
OPTIONS: dict[str, Any] = {
    "pipeline": Annotated[str | None, typer.Option(help="How the video is made; `aiprod plan` shows the steps.")],
    "image": Annotated[Path | None, typer.Option(help="A picture (PNG, JPEG, WebP, AVIF, GIF) that the video begins with.")],
    "image_strength": Annotated[float | None, typer.Option(help="How closely the first frame follows --image: above 0, at most 1.")],
    "first_frame_model": Annotated[str | None, typer.Option(help="Another of the server's models, which makes the first frame.")],
    "keyframes": Annotated[
        list[str] | None, typer.Option("--keyframe", metavar="FRAME=FILE", help="A picture for a frame of the video. Can be repeated.")
    ],
    "reference_video": Annotated[Path | None, typer.Option(help="A video (mp4, mov, webm) that the new one follows.")],
    "reference_strength": Annotated[float | None, typer.Option(help="How closely it follows it: above 0, at most 1.")],
    "control": Annotated[str | None, typer.Option(help="What it follows of that video, such as flow. [default: canny, the edges]")],
    "tracks": Annotated[
        list[str] | None,
        typer.Option("--track", metavar="FRAME:X,Y…", help='A path that a thing follows, in pixels: "0:30,64 32:100,64". Can be repeated.'),
    ],
    "control_strength": Annotated[float | None, typer.Option(help="How closely it follows the control, from 0 to 1.")],
    "sound": Annotated[Path | None, typer.Option(help="A sound (wav, mp3, flac, ogg, m4a, aiff, mp4, …) that the pictures go with.")],
    "camera": Annotated[str | None, typer.Option(help="A move of the camera, such as dolly_in or jib_up. [default: as the prompt says]")],
    "loras": Annotated[
        list[str] | None, typer.Option("--lora", metavar="NAME[=SCALE]", help="A LoRA of the family and its scale. Can be repeated.")
    ],
    "size": Annotated[str | None, typer.Option(metavar="WxH", help="Size in pixels, such as 128x128.")],
    "num_frames": Annotated[int | None, typer.Option("--frames", help="Length in frames; 1 makes a picture.")],
    "seconds": Annotated[float | None, typer.Option(help="Length in seconds, instead of --frames.")],
    "fps": Annotated[float | None, typer.Option(help="Frames per second.")],
    "seed": Annotated[int | None, typer.Option(help="The same seed and settings give the same frames.")],
    "best_of": Annotated[int | None, typer.Option(help="How many drafts to make; the best is finished.")],
    "quality_threshold": Annotated[float | None, typer.Option(help="Make one more draft if none has this score, from 0 to 1.")],
    "num_inference_steps": Annotated[int | None, typer.Option("--steps", help="Denoising steps of the first stage.")],
    "guidance_scale": Annotated[float | None, typer.Option(help="How closely the video follows the prompt; 1 turns guidance off.")],
    "negative_prompt": Annotated[str | None, typer.Option(help="What the video should not show; '' turns the model's own off.")],
    "output_format": Annotated[str | None, typer.Option(help="mp4; png, webp or jpeg for a picture; m4a or wav for sound.")],
    "more": Annotated[
        list[str] | None,
        typer.Option("--set", metavar="FIELD=VALUE", help="Any other field of the API; the value is JSON or text. Can be repeated."),
    ],
    "model": Annotated[str | None, typer.Option(help="A model family, or FAMILY/PIPELINE.")],
}


# Fields of the API -> the options by which a person at the terminal knows them, where the names differ.
NAMES = {name: f"--{name.replace('_', '-')}" for name in OPTIONS if "_" in name} | {
    "num_frames": "--frames",
    "num_inference_steps": "--steps",
    "input_reference": "--image",
    "keyframes": "--keyframe",
    "tracks": "--track",
}


def with_option_names(message: str) -> str:
    return re.sub(rf"\b({'|'.join(NAMES)})\b", lambda found: NAMES[found[0]], message)


def _for_options(message: str, field: str | None) -> str:
    """Return an error's message with the names of options, and the way to give a missing field that has none."""
    has_option = field is None or field in {"prompt", *OPTIONS, *NAMES}
    way_out = "" if has_option or not message.endswith(" required") else f"; give what has no option by --set, as in --set {field}=VALUE"
    return with_option_names(message) + way_out


def with_settings(command: Callable[..., None]) -> Callable[..., None]:
    """Replace a command's parameter `settings` by the options, and fields in its errors too."""
    signature = inspect.signature(command)
    own = [parameter for name, parameter in signature.parameters.items() if name != "settings"]
    options = [inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY, default=None, annotation=option) for name, option in OPTIONS.items()]

    @functools.wraps(command)
    def collect(**arguments: Any) -> None:
        chosen: dict[str, Any] = {name: arguments.pop(name) for name in OPTIONS}
        chosen |= {name: _read(chosen[name], field=name) for name in ("image", "reference_video", "sound")}
        chosen["keyframes"] = tuple(map(_keyframe, chosen["keyframes"] or []))
        chosen["tracks"] = tuple(map(_track, chosen["tracks"] or []))
        chosen["loras"] = _once(map(_lora, chosen["loras"] or []), option="--lora")
        seconds = chosen.pop("seconds")  # which programs also give by --set
        others = [*map(_other, chosen["more"] or []), *([] if seconds is None else [("seconds", seconds)])]
        chosen["more"] = _once(others, option="--set")
        try:
            command(**arguments, settings=VideoSettings(**chosen))
        except (InvalidRequestError, AiprodClientError) as error:
            error.message = _for_options(error.message, error.param if isinstance(error, AiprodClientError) else error.field)
            raise

    collect.__signature__ = signature.replace(parameters=[*own, *options])  # pyright: ignore[reportAttributeAccessIssue]
    return collect


def _read(file: Path | None, *, field: str) -> bytes | None:
    try:
        return None if file is None else file.read_bytes()
    except OSError as error:
        raise InvalidRequestError(f"{field} {file} cannot be read: {error.strerror}", field=field) from error


def _keyframe(text: str) -> Keyframe:
    frame, _, file = text.partition("=")
    if not re.fullmatch(r"\d{1,9}", frame, re.ASCII) or not file:
        raise InvalidRequestError(f"keyframe must be FRAME=FILE, such as 16=middle.png, got {text!r}", field="keyframes")
    picture = _read(Path(file), field="keyframe")
    assert picture is not None
    return Keyframe(picture, int(frame))


def _track(text: str) -> list[tuple[int, float, float]]:
    points = [re.fullmatch(r"(\d{1,9}):(\d{1,9}(?:\.\d{1,9})?),(\d{1,9}(?:\.\d{1,9})?)", point, re.ASCII) for point in text.split()]
    if not points or None in points:
        raise InvalidRequestError(f'track must be points FRAME:X,Y, such as "0:30,64 32:100,64", got {text!r}', field="tracks")
    return [(int(point[1]), float(point[2]), float(point[3])) for point in points if point is not None]


def _lora(text: str) -> tuple[str, float]:
    name, _, scale = text.partition("=")
    try:
        return name, float(scale or 1)
    except ValueError as error:
        raise InvalidRequestError(f"lora must be NAME or NAME=SCALE, such as style=0.8, got {text!r}", field="loras") from error


def _once(pairs: Iterable[tuple[str, Any]], *, option: str) -> dict[str, Any]:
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
    if name in ("prompt", "input_reference") or name in OPTIONS.keys() - {"seconds"}:
        raise InvalidRequestError(f"--set {name} is an argument of its own; see --help", field=name)
    try:
        return name, json.loads(value)
    except ValueError:
        return name, value
