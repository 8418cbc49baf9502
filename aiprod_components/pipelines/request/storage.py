"""Serialize requests to JSON for the job database, with their uploads stored separately, and load them again."""

import json
from collections.abc import Callable
from functools import cache
from typing import Any

from pydantic import BaseModel, TypeAdapter

from aiprod_components.errors import PluginMissingError, UnknownModelError, shown
from aiprod_components.families.base import NO_ACCELERATION, Family
from aiprod_components.pipelines import request_classes, with_defaults
from aiprod_components.pipelines.request.field_errors import validated
from aiprod_components.pipelines.request.film import FILM, Film
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.pipelines.with_plugins import PLUGIN_CHOICE_FIELDS, WithPlugins
from aiprod_components.values import Footage, InputAudio, InputImage

# The JSON key that marks each type of upload. For example, an image is stored as
# {"picture": its SHA-256, "known": its measured properties}.
UPLOAD_TYPES_BY_KEY: dict[str, type[InputImage | Footage | InputAudio]] = {"picture": InputImage, "footage": Footage, "sound": InputAudio}
# The JSON key for the plugins that a request uses. It maps each plugin's name to its fields. These are JSON in a string,
# so that no value of a plugin is mistaken for an upload.
PLUGINS = "plugins"
# Fields that a stored job may hold although its pipeline does not have them, as when an older server has stored the job.
# Loading drops such a field. Any other field that the pipeline lacks is an error.
IGNORED_IF_INAPPLICABLE = (
    *("height", "width", "image", "first_frame_model", "loras", "camera", "double_frame_rate", "next_prompts", "extends"),
    *("enhance_prompt", "best_of", "quality_threshold", "output_format", "modality_guidance_scale", "audio_guidance"),
    "acceleration",
)
# Fields that are stored only if they differ from their defaults. An older server does not know these fields.
# Leaving them out lets that server run the job during a rolling upgrade.
STORED_IF_USED = (
    "draft",
    "guidance_interval",
    "guidance_reuse_after",
    "show_masked",
    "acceleration",
    "reference_videos",
    "reference_sounds",
    "mute",
    "keep_sound",
)


def dump_request(request: VideoRequest) -> tuple[dict[str, Any], dict[str, bytes]]:
    """Return the request as JSON, and the bytes of its uploads by SHA-256. In the JSON, each upload is replaced by that hash."""
    media: dict[str, bytes] = {}
    record = _dump(request, media)
    for name, field in type(request).model_fields.items():
        if name in STORED_IF_USED and getattr(request, name) == field.default:
            del record[name]
    if isinstance(request, WithPlugins):
        record = _with_plugins_apart(record, request)
    return record, media


def dump_with_uploads(request: VideoRequest) -> dict[str, Any]:
    """Return the request as it is stored, but with its uploads in their places. `load_request` reads that form too."""
    record, media = dump_request(request)
    return _load(record, media.__getitem__)


def _with_plugins_apart(record: dict[str, Any], request: WithPlugins) -> dict[str, Any]:
    """Move the plugins' fields under the key PLUGINS. A request that uses no plugin is stored as if the model had none."""
    built_in = request.fields_without_plugins()
    own = {name: value for name, value in record.items() if name in built_in or (name in PLUGIN_CHOICE_FIELDS and value is not None)}
    used = {use.name: _dump_changed_fields(request.fields_of(use)) for use in request.used_plugins()}
    return own | ({PLUGINS: used} if used else {})


def _dump_changed_fields(fields: BaseModel) -> str:
    """Return the fields that differ from their defaults as JSON, so that a job outlives an unused field that an upgrade removes.

    Each is written whole: a default inside it may be the tag that tells the members of a union apart.
    """
    defaults = type(fields)()
    return fields.model_dump_json(round_trip=True, include={name for name, value in fields if value != getattr(defaults, name)})


def _plugin_fields(record: dict[str, Any], family: Family) -> dict[str, Any]:
    """Return the values of the plugins' fields. Raises PluginMissingError if the family lacks a plugin that the request uses."""
    fields: dict[str, Any] = {}
    for plugin, stored in record.get(PLUGINS, {}).items():
        if plugin not in family.plugins.names:
            problem = f"this request uses the plugin {plugin}, and {family.name} is served without it"
            raise PluginMissingError(problem, field="model", hint="have the operator name it in the model's `plugins`")
        fields |= json.loads(stored)
    return fields


def load_request(record: dict[str, Any], *, media: Callable[[str], bytes], family: Family) -> VideoRequest:
    """Load what `dump_request` returned. `media` returns an upload's bytes by their SHA-256.

    Fields that the record lacks get the family's defaults. Raises UnknownModelError or InvalidRequestError if the
    pipeline, a plugin or a field no longer exists, and whatever `media` raises.
    """
    if record.get("pipeline") == FILM:
        return validated(Film, _load(record, media))
    of_plugins = _plugin_fields(record, family)
    classes = request_classes(family)
    name = record.get("pipeline")
    if not isinstance(name, str) or name not in classes:
        raise UnknownModelError(f"pipeline {shown(name)} is unknown; the pipelines are {', '.join(classes)}", field="pipeline")
    # Three missing fields do not get the family's defaults. A job without `camera` was made without camera LoRAs, and
    # its extensions must be too. A job without `acceleration` is exact. `keep_sound` is stored only if it is true.
    pipeline_fields = classes[name].model_fields
    keep_sound_off = {"keep_sound": False} if "keep_sound" in pipeline_fields else {}
    fields = {"camera": "none", "acceleration": NO_ACCELERATION, **keep_sound_off, **_load(record, media), **of_plugins}
    fields.pop(PLUGINS, None)
    applicable = {field: value for field, value in fields.items() if field in pipeline_fields or field not in IGNORED_IF_INAPPLICABLE}
    return with_defaults(name, applicable, family=family)


def _dump(value: Any, media: dict[str, bytes]) -> Any:
    for kind, medium in UPLOAD_TYPES_BY_KEY.items():
        if isinstance(value, medium):
            media[value.digest] = value.data
            return {kind: value.digest, "known": _adapter(medium).dump_python(value, mode="json", exclude={"data"})}
    if isinstance(value, BaseModel | dict):
        return {name: _dump(field, media) for name, field in dict(value).items()}
    if isinstance(value, tuple):
        return [_dump(item, media) for item in value]
    return value


def _load(value: Any, media: Callable[[str], bytes]) -> Any:
    if isinstance(value, list):
        return tuple(_load(item, media) for item in value)
    if not isinstance(value, dict):
        return value
    for kind, medium in UPLOAD_TYPES_BY_KEY.items():
        if _is_reference(value, kind):
            return _adapter(medium).validate_python({**value["known"], "data": media(value[kind])})
    return {name: _load(field, media) for name, field in value.items()}


def with_upload(record: Any, upload: InputImage | Footage | InputAudio, *, instead_of: str) -> Any:
    """Return a stored request with `upload` wherever it has the upload with the digest `instead_of`."""
    if isinstance(record, list):
        return [with_upload(item, upload, instead_of=instead_of) for item in record]
    if not isinstance(record, dict):
        return record
    if any(_is_reference(record, kind) and record[kind] == instead_of for kind in UPLOAD_TYPES_BY_KEY):
        return _dump(upload, {})
    return {name: with_upload(value, upload, instead_of=instead_of) for name, value in record.items()}


def needs_media(record: Any) -> bool:
    """Whether loading a stored request needs media."""
    if isinstance(record, dict):
        return any(_is_reference(record, kind) for kind in UPLOAD_TYPES_BY_KEY) or any(map(needs_media, record.values()))
    return isinstance(record, list) and any(map(needs_media, record))


def _is_reference(value: dict[str, Any], kind: str) -> bool:
    return value.keys() == {kind, "known"}


@cache
def _adapter(medium: type[InputImage | Footage | InputAudio]) -> TypeAdapter[Any]:
    return TypeAdapter(medium)
