"""Convert gRPC requests to the equivalent HTTP bodies, and JSON responses to gRPC messages."""

import json
from collections.abc import Mapping
from functools import cache
from typing import Any, cast

from google.protobuf.descriptor import Descriptor
from google.protobuf.json_format import Parse, ParseDict
from google.protobuf.message import Message
from google.protobuf.struct_pb2 import ListValue, Struct, Value

from aiprod_client.video_pb2 import Model, Video
from aiprod_components.errors import InvalidRequestError
from deployments.service.documents import videos
from deployments.service.parsing.body import (
    MAX_BYTES,
    MAX_TRACK_VALUES,
    MAX_VALUES,
    TRACKS,
    Body,
    check_count,
    too_many_points,
    whole_numbers,
)


def read_fields(request: Message) -> dict[str, Any]:
    """Return the fields that are set in a message without nested messages. They correspond to HTTP's query parameters."""
    return {field.name: list(value) if field.is_repeated else value for field, value in request.ListFields()}


def read_status(number: int) -> str | None:
    """Convert a value of the enum `Video.Status` to its name in the HTTP API, such as "queued".

    Return None for 0, which means unspecified. Raises InvalidRequestError for an unknown value.
    """
    if number not in Video.Status.values():
        raise InvalidRequestError(f"status must be one of {', '.join(Video.Status.keys())}, got {number}", field="status")
    return Video.Status.Name(number).lower() if number else None


def read_lifetime(request: Message, name: str) -> dict[str, Any]:
    """Convert the message's field `name`, a number of seconds, to OpenAI's `expires_after` format. Return {} if it is not set."""
    return {name: {"seconds": getattr(request, name)}} if request.HasField(name) else {}


def read_body(request: Message) -> Body:
    """Convert a request message to the body of the equivalent HTTP request. Raises InvalidRequestError.

    A message has three sources of request fields: its own protobuf fields, the free-form Struct `settings`, and the map
    `files`. The body merges all three. No name may occur twice.
    """
    if request.ByteSize() > MAX_BYTES:
        raise InvalidRequestError(f"the request must be at most {MAX_BYTES} bytes; send large files by UploadMedia")
    # Begin with the protobuf fields other than `settings` and `files`. `has_presence` excludes `files`, since it is false
    # for maps and repeated fields.
    field_names = [field.name for field in request.DESCRIPTOR.fields if field.has_presence and field.name != "settings"]
    fields = {name: getattr(request, name) for name in field_names if request.HasField(name)}
    if "video_id" in fields:  # HTTP nests this id
        fields["video"] = {"id": fields.pop("video_id")}
    struct = getattr(request, "settings", Struct())
    _check_size(struct)
    as_dict = _record(struct)
    settings: dict[str, Any] = whole_numbers(as_dict)  # a Struct stores all numbers as floats: turn 7.0 back into 7
    files: dict[str, bytes] = dict(getattr(request, "files", {}))
    if len(files) > MAX_VALUES:
        raise InvalidRequestError(f"the request has more than {MAX_VALUES} files; leave out what is not needed", field="files")
    for name in [*settings, *files]:
        if name in fields or (name in settings and name in files):
            raise InvalidRequestError(f"{name} is given twice; give it once", field=name)
    body = Body(fields | settings, files, is_json=True)
    check_count(body.fields)
    return body


def _check_size(settings: Struct) -> None:
    """Raise InvalidRequestError for too many values, before they are converted: millions would block the event loop."""
    # Motion tracks have many points, so they have their own, separate limit.
    tracks = _nested(settings.fields[TRACKS]) if TRACKS in settings.fields else None
    of_tracks = 0 if tracks is None else _count(tracks, max_count=MAX_TRACK_VALUES)
    if of_tracks > MAX_TRACK_VALUES:
        raise too_many_points()
    if _count(settings, max_count=MAX_VALUES + of_tracks) > MAX_VALUES + of_tracks:
        raise InvalidRequestError(f"settings has more than {MAX_VALUES} values; leave out what is not needed", field="settings")


def _count(whole: Struct | ListValue, *, max_count: int) -> int:
    """Count the values at any depth, until they are more than `max_count`."""
    count = 0
    waiting = [whole]
    while waiting:
        inner = waiting.pop()
        values = inner.fields.values() if isinstance(inner, Struct) else inner.values
        count += len(values)
        if count > max_count:
            break
        waiting.extend(nested for nested in map(_nested, values) if nested is not None)
    return count


def _nested(value: Value) -> Struct | ListValue | None:
    kind = value.WhichOneof("kind")
    return getattr(value, kind) if kind in ("struct_value", "list_value") else None


def _record(settings: Struct) -> dict[str, Any]:
    """Convert a Struct to a dict of plain Python values."""
    return {name: _python_value(value) for name, value in settings.fields.items()}


def _python_value(value: Value) -> Any:
    kind = value.WhichOneof("kind")
    if kind in (None, "null_value"):
        return None
    inner = getattr(value, kind)
    if isinstance(inner, Struct):
        return _record(inner)
    if isinstance(inner, ListValue):
        return [_python_value(item) for item in inner.values]
    return inner


def to_message[Kind: Message](record: Mapping[str, Any], kind: type[Kind]) -> Kind:
    """Fill a message with those fields of a record that it has."""
    return ParseDict(dict(record), kind(), ignore_unknown_fields=True)


def video_message(video: videos.Video) -> Video:
    """Convert a video by the message's constructor, which is several times as fast as `ParseDict`."""
    record = {**video, "status": video["status"].upper()}
    try:
        return Video(**_known_fields(record, cast(Descriptor, Video.DESCRIPTOR)))
    except TypeError, ValueError:  # only `ParseDict` converts values, such as a stored 5.0 for an integer
        return to_message(record, Video)


def _known_fields(record: Mapping[str, Any], message: Descriptor) -> dict[str, Any]:
    """Return a record without the fields that its message lacks, at any depth."""
    known = {name: record[name] for name in _field_names(message) & record.keys()}
    for name, inner in _inner_messages(message).items():
        if isinstance(value := known.get(name), Mapping):
            known[name] = _known_fields(value, inner)
        elif value:
            known[name] = [_known_fields(item, inner) for item in value]
    return known


@cache
def _field_names(message: Descriptor) -> frozenset[str]:
    return frozenset(message.fields_by_name)


@cache
def _inner_messages(message: Descriptor) -> dict[str, Descriptor]:
    """Return the fields that hold messages, without maps."""
    return {field.name: inner for field in message.fields if (inner := field.message_type) and not inner.GetOptions().map_entry}


def model_message(record: Mapping[str, Any]) -> Model:
    own = {name: record[name] for name in ("id", "title", "licence", "default_pipeline")}
    return Model(**own, details=struct_message(record))


def struct_message(record: Mapping[str, Any]) -> Struct:
    """Convert a JSON object to a Struct."""
    return Parse(json.dumps(record), Struct())
