"""Parse a request's body (JSON or a form) into fields and files. Refuse a body with too many bytes or too many values."""

import re
from codecs import BOM_UTF8
from collections import Counter
from collections.abc import Collection, Container, Mapping
from dataclasses import dataclass, field, replace
from itertools import chain, groupby, islice
from typing import Any

from pydantic_core import from_json

from aiprod_components.errors import InvalidRequestError, shown
from aiprod_components.media.readers import video_probe
from aiprod_components.pipelines.request.tracks import MAX_POINTS, MAX_TRACKS
from aiprod_components.values import Upload

MAX_BYTES = 35_000_000  # max size of a JSON body, a gRPC message or a form's text fields; these are copied many times
MAX_MULTIPART_BYTES = MAX_BYTES + video_probe.MAX_BYTES  # max size of a multipart body, which may also have a video file
MAX_VALUES = 2000  # max values in a body, nested ones included, apart from those in `tracks`; real requests have far fewer
# The request field `tracks` has motion tracks: paths that things in the video should follow. Each track is a list of points,
# and each point a list of three numbers. The field has its own limit on values. Each list counts as a value too, so a
# point is 4 values, and a track is 1 value plus its points.
TRACKS = "tracks"
MAX_TRACK_VALUES = MAX_TRACKS * (1 + 4 * MAX_POINTS)
# JSON with too many values is refused before it is parsed, by counting these tokens: strings, commas and opening brackets.
# An ordinary value has up to 3 tokens: its key, itself and a comma. A value in `tracks` has only 1: the comma or bracket
# before it. The final 1 is the body's own opening bracket.
MAX_JSON_TOKENS = 3 * MAX_VALUES + MAX_TRACK_VALUES + 1
JSON_TOKEN = re.compile(rb'"[^"\\]*+(?:\\.[^"\\]*+)*+"?|[,\[{]', re.DOTALL)
MAX_EXACT_INTEGER = 2**53  # above this, a double cannot hold every integer
NESTED_FIELD_NAME = re.compile(r"[^\[\]]+(\[[^\[\]]*\]){1,4}")  # the name of a nested form field, such as loras[0][name]
JSON_BEGINS = ("[", "{")  # a form's value that starts with one of these may be JSON
JSON_NUMBER = re.compile(r"-?(0|[1-9]\d{0,30})(\.\d{1,30})?([eE][+-]?\d{1,4})?", re.ASCII)
BOOLEANS = {"true": True, "false": False, "True": True, "False": False}  # as JSON and Python spell them
# Fields whose empty value has a meaning, and so is not treated as missing. An empty `negative_prompt` turns the model's
# default one off, and an empty guidance object turns that guidance on with its default settings.
EMPTY_VALUES: Mapping[str, object] = {"negative_prompt": "", "projected_guidance": {}, "audio_guidance": {}}


@dataclass(frozen=True)
class Body:
    """Holds the fields and files that a client sent. If the body was a form and not JSON, all values are strings."""

    fields: dict[str, Any]
    files: dict[str, bytes] = field(default_factory=dict)
    is_json: bool = False
    # The name that the client sent, for each field that was translated from another server's API (`other_clients.py`).
    sent_as: Mapping[str, str] = field(default_factory=dict[str, str])
    is_edit: bool = False  # the request edits its reference video, whose length is then the default
    ends_with_keyframe: bool = False  # the request's only keyframe is to be moved to the last frame, once the length is known
    # A request is hashed to detect an idempotency key that is reused for another request. A route that rewrites `fields`
    # stores here the fields that the client sent, which are then hashed instead of `fields`.
    hashed_fields: Mapping[str, Any] | None = None
    # The JSON objects and lists from which `drop_blanks` has removed something, as they were before.
    with_blanks: Mapping[str, Any] = field(default_factory=dict[str, Any], compare=False)
    input_videos: tuple[str, ...] = ()  # the ids of the videos that it names as files
    # What stands for those of them that are not completed yet, by the bytes that `fields` or `files` have in their place.
    placeholders: Mapping[bytes, Upload] = field(default_factory=dict[bytes, Upload])
    shots: "tuple[Body, ...]" = ()  # the bodies of a film's shots, once they are taken out of `fields` (`films.py`)

    def with_files(self, files: Mapping[str, bytes]) -> "Body":
        """Return the body with `files` added. Each file replaces the field of the same name. Raises InvalidRequestError."""
        if twice := files.keys() & self.files.keys():
            raise _given_twice_error(min(twice))
        fields = {name: value for name, value in self.fields.items() if name not in files}
        return replace(self, fields=fields, files={**self.files, **files})

    def count_bytes(self) -> int:
        """Count the bytes of its files and texts, which may be data URLs."""
        return _count_bytes([self.files, self.fields])


def _count_bytes(whole: Any) -> int:
    size = 0
    waiting = [whole]
    while waiting:
        match value := waiting.pop():
            case str() | bytes():
                size += len(value)
            case dict():
                waiting.extend(value.values())
            case list():
                waiting.extend(value)
            case _:
                pass
    return size


def parse_json(data: bytes) -> Body:
    """Parse a JSON object, perhaps after a byte order mark. Raises InvalidRequestError for anything else."""
    data = data.removeprefix(BOM_UTF8)
    check_marks(data)
    try:
        fields = from_json(data)
    except ValueError as error:
        raise InvalidRequestError(f"the body is not JSON: {error}") from error
    if not isinstance(fields, dict):
        raise InvalidRequestError(f"the body must be a JSON object, got {type(fields).__name__}")
    check_count(fields)
    return Body(fields, is_json=True)


def parse_text(value: Any, *, field: str) -> Any:
    """Return the number, boolean, list or object that a text spells, and any other value itself."""
    if not isinstance(value, str):
        return value
    if value[:1] not in JSON_BEGINS:
        return from_json(value) if JSON_NUMBER.fullmatch(value) else BOOLEANS.get(value, value)
    check_marks(value.encode())
    try:
        parsed = from_json(value)
    except ValueError as error:
        message = f"{field} is not JSON ({error}): {shown(value)}"
        raise InvalidRequestError(message, field=field) from error
    check_count({field: parsed})
    return parsed


def drop_blanks(body: Body) -> Body:
    """Return the body without what counts as not given: null, blank texts, and empty objects and files. `EMPTY_VALUES` stay."""
    empty = {name: EMPTY_VALUES[name] for name, value in body.fields.items() if _is_empty_value(name, value)}
    fields = (_given(body.fields) or {}) | empty
    nested = {name: value for name, value in body.fields.items() if body.is_json and isinstance(value, dict | list)}
    with_blanks = {name: value for name, value in nested.items() if value != fields.get(name)} | dict(body.with_blanks)
    return replace(body, fields=fields, files={name: data for name, data in body.files.items() if data}, with_blanks=with_blanks)


def restore_blanks(body: Body, *, names: Container[str]) -> Body:
    """Undo `drop_blanks` inside the values of some fields. In a plugin's field, `{}` or an empty text may have a meaning."""
    restored = {name: value for name, value in body.with_blanks.items() if name in names}
    others = {name: value for name, value in body.with_blanks.items() if name not in names}
    return replace(body, fields=body.fields | restored, with_blanks=others)


def drop_unknown_empty(body: Body, *, known: Container[str]) -> Body:
    """Return the body without the `EMPTY_VALUES` that its request has no field for: some clients send all fields to every model."""
    return replace(body, fields={name: value for name, value in body.fields.items() if name in known or not _is_empty_value(name, value)})


def _is_empty_value(name: str, value: Any) -> bool:
    """A blank text counts as an empty one: some clients leave an empty text out of their forms."""
    is_blank = isinstance(value, str) and _given(value) is None
    return name in EMPTY_VALUES and EMPTY_VALUES[name] == ("" if is_blank else value)


def _given(value: Any) -> Any:
    """Return a value without its blank parts, or None if nothing remains. Lists keep their length."""
    if isinstance(value, dict):
        cleaned = {name: _given(inner) for name, inner in value.items()}
        return {name: inner for name, inner in cleaned.items() if inner is not None} or None
    if isinstance(value, list):
        return [inner if isinstance(inner, str) else _given(inner) for inner in value]
    if isinstance(value, str):
        text = value.removeprefix("\ufeff")  # the byte order mark of a file that was pasted in
        return None if not text or text.isspace() else text
    return value


def whole_numbers(value: Any) -> Any:
    """Return a JSON value with 7 for 7.0: JSON does not tell them apart."""
    if isinstance(value, dict):
        return {name: whole_numbers(inner) for name, inner in value.items()}
    if isinstance(value, list):
        return [whole_numbers(inner) for inner in value]
    return int(value) if isinstance(value, float) and value.is_integer() and abs(value) <= MAX_EXACT_INTEGER else value


def check_marks(*texts: bytes) -> None:
    """Raise InvalidRequestError for JSON texts with too many values together, before they are parsed.

    Parsing ten million values takes seconds and a gigabyte. Commas and brackets inside of strings do not count.
    """
    # Enough for most bodies, at a millisecond per MB.
    if sum(text.count(mark) for text in texts for mark in (b",", b"[", b"{")) <= MAX_JSON_TOKENS:
        return
    marks = chain.from_iterable(map(JSON_TOKEN.finditer, texts))
    if any(islice(marks, MAX_JSON_TOKENS, None)):
        raise _too_many()


def check_count(fields: Any) -> None:
    """Raise InvalidRequestError for too many values (pydantic needs minutes to report a million errors) and for NUL.

    PostgreSQL cannot store NUL.
    """
    tracks = fields.get(TRACKS) if isinstance(fields, dict) else None
    if _has_more(tracks, MAX_TRACK_VALUES):
        raise too_many_points()
    if _has_more(fields if tracks is None else fields | {TRACKS: None}, MAX_VALUES):
        raise _too_many()


def child_values(value: Any) -> Collection[Any]:
    """Return the values in a JSON object or list. Any other value has none."""
    if isinstance(value, dict):
        return value.values()
    return value if isinstance(value, list) else ()


def _has_more(whole: Any, maximum: int) -> bool:
    count = 0
    waiting = [whole]
    while waiting:
        value = waiting.pop()
        inner = child_values(value)
        if isinstance(value, str) and "\0" in value:
            raise InvalidRequestError("a text contains the character NUL; leave it out")
        count += len(inner)
        if count > maximum:
            return True
        waiting.extend(inner)
    return False


def too_many_points() -> InvalidRequestError:
    return InvalidRequestError(f"tracks must be at most {MAX_TRACKS} of at most {MAX_POINTS} points each; leave some out", field=TRACKS)


def _too_many() -> InvalidRequestError:
    return InvalidRequestError(f"the body has more than {MAX_VALUES} values; leave out what is not needed")


def parse_form(items: list[tuple[str, str | bytes]]) -> Body:
    """Parse a form's fields. Brackets in names stand for nested values, as OpenAI's client sends its `extra_body`:

    `outer[inner]=x` is {"outer": {"inner": "x"}}, `list[]=x` is {"list": ["x"]}, and `list[][inner]=x` is {"list": [{"inner": "x"}]}.
    """
    fields: dict[str, Any] = {}
    files: dict[str, bytes] = {}
    listed: dict[str, list[tuple[list[str], str]]] = {}
    for name, value in items:
        path = _path_of(name)
        if path[0] in files or (isinstance(value, bytes) and (name in fields or name in listed)):
            raise _given_twice_error(name)
        if isinstance(value, bytes):
            files[name] = value
        elif len(path) > 2 and not path[1]:
            listed.setdefault(path[0], []).append((path[2:], value))
        else:
            _put(fields, path, value, name=name)
    for name, parts in listed.items():
        if name in fields:
            raise _given_twice_error(name)
        fields[name] = [_make_object(rows, name=name) for rows in _rows(parts, name=name)]
    check_count(fields)
    return Body(fields, files)


def _path_of(name: str) -> list[str]:
    """Split a field's name: a[b][] is a, b and an empty part, which stands for the next item of a list."""
    if not NESTED_FIELD_NAME.fullmatch(name):
        return [name]
    outer, *inner = name.split("[")
    return [outer, *(part.removesuffix("]") for part in inner)]


def _put(into: dict[str, Any], path: list[str], value: str, *, name: str) -> None:
    key, *rest = path
    if not rest:
        if key in into:
            raise _given_twice_error(name)
        into[key] = value
        return
    inner = into.setdefault(key, {} if rest[0] else [])
    if isinstance(inner, list) and rest == [""]:
        inner.append(value)
    elif isinstance(inner, dict) and rest[0]:
        _put(inner, rest, value, name=name)
    else:
        raise _given_twice_error(name)


Parts = list[tuple[list[str], str]]


def _rows(parts: Parts, *, name: str) -> list[Parts]:
    """Sort the parts of a list of objects by object. Clients send them object by object, or as OpenAI's does, field by field."""
    keys = ["/".join(path) for path, _ in parts]
    counts = Counter(keys)
    if len(set(counts.values())) == 1:
        seen: Counter[str] = Counter()
        rows: list[Parts] = [[] for _ in range(counts[keys[0]])]
        for key, part in zip(keys, parts, strict=True):
            rows[seen[key]].append(part)
            seen[key] += 1
        return rows
    if len(list(groupby(keys))) == len(counts):
        # OpenAI's client sends all names, then all scales. With unequal numbers a scale could end up at another LoRA.
        raise InvalidRequestError(f"{name}: the values cannot be matched to objects; send the list as JSON text", field=name)
    return _row_by_row(keys, parts)


def _row_by_row(keys: list[str], parts: Parts) -> list[Parts]:
    """A new object begins where a field repeats."""
    rows: list[Parts] = []
    there: set[str] = set()
    for key, part in zip(keys, parts, strict=True):
        if not rows or key in there:
            rows.append([])
            there = set()
        rows[-1].append(part)
        there.add(key)
    return rows


def _make_object(parts: Parts, *, name: str) -> dict[str, Any]:
    group: dict[str, Any] = {}
    for path, value in parts:
        _put(group, path, value, name=name)
    return group


def _given_twice_error(name: str) -> InvalidRequestError:
    field = name.partition("[")[0]
    return InvalidRequestError(f"{name} is given twice; give it once", field=field)
