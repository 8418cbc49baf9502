"""Build the fields of the request that the `remote` architecture forwards to another video server, such as vLLM-Omni.

Servers and models expect different fields. So a family's option `dialect` can add, rename or omit fields.
"""

import base64
import json
import math
from collections.abc import Callable, Iterator, Mapping
from typing import cast

from pydantic import JsonValue

from aiprod_components.architectures.remote.engines import Engine
from aiprod_components.architectures.remote.options import Dialect
from aiprod_components.calls import RequestVideo
from aiprod_components.errors import ConfigError, shown
from aiprod_components.values import VideoShape

GetValue = Callable[[RequestVideo], JsonValue]  # gets one field's value from a call
# Multipart form fields, as httpx takes them: (None, text), or (file name, content, media type).
Form = dict[str, tuple[None, str] | tuple[str, bytes, str]]

IMAGE_FIELD = "input_reference"  # the standard field for the first frame's image
# The aspect ratios that servers know by name. The nearest ratio is sent: 1344x768 is exactly 7:4, and is sent as 16:9.
RATIOS = ((21, 9), (16, 9), (4, 3), (1, 1), (3, 4), (9, 16))

STANDARD_VALUES: Mapping[str, GetValue] = {  # how to get each standard field from a call
    "prompt": lambda call: cast(str, call.prompt),
    "size": lambda call: f"{call.video.width}x{call.video.height}",
    "num_frames": lambda call: call.video.num_frames,
    "fps": lambda call: _rounded(call.video.frame_rate),
    "seed": lambda call: call.seed,
    "negative_prompt": lambda call: call.negative_prompt,
    "num_inference_steps": lambda call: call.num_inference_steps,
    "guidance_scale": lambda call: call.guidance_scale,
}
# Values that are not sent by default. A dialect can send one in an added field, by writing `$width`, for example.
DERIVED_VALUES: Mapping[str, GetValue] = {
    "width": lambda call: call.video.width,
    "height": lambda call: call.video.height,
    "short_edge": lambda call: min(call.video.width, call.video.height),
    "aspect_ratio": lambda call: _nearest_ratio(call.video),
    "seconds": lambda call: _rounded(call.video.num_frames / call.video.frame_rate),
}
FIELDS = (*STANDARD_VALUES, "model", IMAGE_FIELD)  # the fields that are sent without a dialect
VARIABLES = (*FIELDS, *DERIVED_VALUES)  # all names that a dialect can use as `$NAME`


def check_dialect(dialect: Dialect, engine: Engine) -> None:
    """Raise ConfigError if the dialect has unknown names, contradicts itself, or does not suit the kind of server (`engine`)."""
    if dialect.body == "json" and engine.needs_form:
        raise ConfigError(f"dialect.body is 'json', and {engine.title} reads only forms; leave it out")
    for key, fields in (("omit", dialect.omit), ("rename", dialect.rename)):
        if unknown := [field for field in fields if field not in FIELDS]:
            problem = f"dialect.{key} has {shown(unknown[0])}, which AIPROD does not send"
            raise ConfigError(f"{problem}; name one of {', '.join(FIELDS)}")
    sent = list(_sent_names(dialect, engine).values())
    for field, name in dialect.rename.items():
        if field in dialect.omit:
            raise ConfigError(f"dialect.rename and dialect.omit both have {shown(field)}; remove one")
        if sent.count(name) > 1:
            problem = f"dialect.rename.{field} is {shown(name)}, which is another field's name"
            raise ConfigError(f"{problem}; rename or omit that one")
    for key, added in (("add", dialect.add), ("add_with_picture", dialect.add_with_picture)):
        for name, value in added.items():
            if name in sent:
                problem = f"dialect.{key} has {shown(name)}, which AIPROD sends itself"
                raise ConfigError(f"{problem}; to replace that field, list it in dialect.omit")
            _check_variables(value, place=f"dialect.{key}.{name}")
    if "prompt" in dialect.omit and "prompt" not in _variables_in(dialect.add):
        raise ConfigError("dialect.omit has 'prompt', so the server gets none; keep it, or use $prompt in dialect.add")


def is_sent(field: str, dialect: Dialect) -> bool:
    """Return whether a field's value reaches the server, by itself or inside an added field."""
    return field not in dialect.omit or field in _variables_in([dialect.add, dialect.add_with_picture])


def write_json(call: RequestVideo, png: bytes | None, *, model: str | None, dialect: Dialect, engine: Engine) -> dict[str, JsonValue]:
    """Return a request's fields, with its image as a data URL. Fields without a value are left out."""
    return _fill_fields(_template(png, dialect, engine), call, png, model=model)


def write_form(call: RequestVideo, png: bytes | None, *, model: str | None, dialect: Dialect, engine: Engine) -> Form:
    """Return a request's fields, with its image as a file. Values other than texts are written as JSON."""
    template = _template(png, dialect, engine)
    files: Form = {}
    if png is not None and (name := _sent_names(dialect, engine).get(IMAGE_FIELD)):
        files[name] = ("picture.png", png, "image/png")
    fields = _fill_fields({name: each for name, each in template.items() if name not in files}, call, png, model=model)
    texts: Form = {name: (None, value if isinstance(value, str) else json.dumps(value)) for name, value in fields.items()}
    return texts | files


def _template(png: bytes | None, dialect: Dialect, engine: Engine) -> dict[str, JsonValue]:
    """Return a request's fields with their variables."""
    own = {name: f"${field}" for field, name in _sent_names(dialect, engine).items()}
    for_image = {} if png is None else dialect.add_with_picture
    return {**engine.constant_fields, **own, **dialect.add, **for_image}


def _fill_fields(template: dict[str, JsonValue], call: RequestVideo, png: bytes | None, *, model: str | None) -> dict[str, JsonValue]:
    """Fill in a request's values. The image is encoded only if a field names it."""
    values = {name: read(call) for name, read in {**STANDARD_VALUES, **DERIVED_VALUES}.items()}
    values["model"] = model
    values[IMAGE_FIELD] = None
    if png is not None and IMAGE_FIELD in _variables_in(template):
        values[IMAGE_FIELD] = f"data:image/png;base64,{base64.b64encode(png).decode()}"
    return _fill_object(template, values)


def _sent_names(dialect: Dialect, engine: Engine) -> dict[str, str]:
    """Return the server's name for each of AIPROD's fields that it gets."""
    renamed = {IMAGE_FIELD: engine.image_field, **dialect.rename}
    return {field: renamed.get(field, field) for field in FIELDS if field not in dialect.omit}


def _fill_object(template: Mapping[str, JsonValue], values: Mapping[str, JsonValue]) -> dict[str, JsonValue]:
    filled = {name: _fill(each, values) for name, each in template.items()}
    return {name: value for name, value in filled.items() if value is not None}


def _fill(template: JsonValue, values: Mapping[str, JsonValue]) -> JsonValue:
    """Replace each `$NAME` by its value. What a client wrote is never searched for variables."""
    if isinstance(template, dict):
        return _fill_object(template, values)
    if isinstance(template, list):
        return [value for each in template if (value := _fill(each, values)) is not None]
    if isinstance(template, str):
        return values[template[1:]] if _is_variable(template) else template.removeprefix("$")
    return template


def _is_variable(text: str) -> bool:
    return text.startswith("$") and not text.startswith("$$")


def _variables_in(template: JsonValue) -> Iterator[str]:
    if isinstance(template, dict | list):
        for each in template.values() if isinstance(template, dict) else template:
            yield from _variables_in(each)
    elif isinstance(template, str) and _is_variable(template):
        yield template[1:]


def _check_variables(template: JsonValue, *, place: str) -> None:
    if unknown := [f"${name}" for name in _variables_in(template) if name not in VARIABLES]:
        known = ", ".join(f"${name}" for name in VARIABLES)
        problem = f"{place} has {shown(unknown[0])}, which is no variable"
        raise ConfigError(f"{problem}; write one of {known}, or begin with $$ for a dollar sign")


def _rounded(number: float) -> int | float:
    """Round to six digits. A whole number loses its point, since some servers want an integer."""
    rounded = float(f"{number:g}")
    return int(rounded) if rounded.is_integer() else rounded


def _nearest_ratio(video: VideoShape) -> str:
    aspect = video.width / video.height
    width, height = min(RATIOS, key=lambda ratio: abs(math.log(ratio[0] / ratio[1] / aspect)))
    return f"{width}:{height}"
