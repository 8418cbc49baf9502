"""Parse an HTTP body, JSON or form, into fields and files. Bodies are limited in bytes and in values."""

import asyncio
import re
from codecs import BOM_UTF8
from collections import Counter
from collections.abc import Container, Mapping
from dataclasses import dataclass, field, replace
from itertools import chain, groupby, islice
from typing import Any

from pydantic_core import from_json
from python_multipart.multipart import parse_options_header
from starlette.exceptions import HTTPException
from starlette.formparsers import MultiPartException, MultiPartParser
from starlette.requests import Request
from starlette.types import Message, Receive

from aiprod_components.errors import InvalidRequestError
from aiprod_components.pipelines.tracks import MOST_POINTS, MOST_TRACKS

MAX_BYTES = 35_000_000  # the largest video in base64, and other fields
MAX_VALUES = 2000  # in a body beside its tracks, at any depth; real requests have far fewer
TRACKS, MAX_TRACK_VALUES = "tracks", MOST_TRACKS * (1 + 4 * MOST_POINTS)  # a point is a list of three numbers
MOST_MARKS = 3 * MAX_VALUES + MAX_TRACK_VALUES + 1  # texts, commas, lists and objects that JSON of so many values can have
MARK = re.compile(rb'"[^"\\]*+(?:\\.[^"\\]*+)*+"?|[,\[{]', re.DOTALL)
PARSED_AT_ONCE = 100_000  # bytes; larger bodies are parsed in a thread, so that other requests need not wait
EXACT = 2**53  # larger doubles do not hold every integer
FILE_KINDS = (b"image/", b"video/", b"audio/", b"application/octet-stream")
BRACKETED = re.compile(r"[^\[\]]+(\[[^\[\]]*\]){1,4}")
# Fields whose empty value is not their default: no negative prompt in place of the model's, and guidance with its own default settings.
EMPTY_VALUES: Mapping[str, object] = {"negative_prompt": "", "projected_guidance": {}, "audio_guidance": {}}


@dataclass(frozen=True)
class Body:
    """What the client sent, under its names. All values of a form are texts."""

    fields: dict[str, Any]
    files: dict[str, bytes] = field(default_factory=dict)
    is_json: bool = False


async def read_body(request: Request, *, may_be_empty: bool = False) -> Body:
    """Read a request's body. Raises InvalidRequestError, or HTTPException 413 or 415.

    JSON is told by its first byte under any other content type than multipart: `curl -d` calls it a form.
    """
    kind, charset = _media_type(request)
    if charset not in ("utf-8", "us-ascii"):
        raise HTTPException(415, f"the body must be in UTF-8, got {charset!r}")
    bounded = Request(request.scope, _bounded(request.receive))
    if kind == "multipart/form-data":
        return parse_form(await _multipart_items(bounded))
    data = await bounded.body()
    if not data.strip():
        if may_be_empty:
            return parse_json(b"{}")
        raise InvalidRequestError('the body is empty; send JSON, such as {"prompt": "a red ball"}')
    if kind == "application/json" or data.removeprefix(BOM_UTF8).lstrip()[:1] == b"{":
        return parse_json(data) if len(data) <= PARSED_AT_ONCE else await asyncio.to_thread(parse_json, data)
    if kind == "application/x-www-form-urlencoded":
        return parse_form([(name, value) for name, value in (await bounded.form()).multi_items() if isinstance(value, str)])
    raise HTTPException(415, f"content-type must be application/json or multipart/form-data, got {kind!r}")


class _PartsParser(MultiPartParser):
    """Takes a part for a file if its type says so, also without a file name."""

    def on_headers_finished(self) -> None:
        part = self._current_part
        kind = dict(part.item_headers).get(b"content-type", b"").lower()
        disposition = part.content_disposition or b""
        if kind.startswith(FILE_KINDS) and b"filename" not in parse_options_header(disposition)[1]:
            part.content_disposition = disposition + b'; filename="unnamed"'
        super().on_headers_finished()


async def _multipart_items(request: Request) -> list[tuple[str, str | bytes]]:
    """Return the names and values of a form's parts, without the file fields in which a browser's user chose no file."""
    try:
        form = await _PartsParser(request.headers, request.stream(), max_part_size=MAX_BYTES).parse()
    except MultiPartException as error:
        raise InvalidRequestError(f"the body is not a valid form: {error.message}; check its boundary and send it whole") from error
    items: list[tuple[str, str | bytes]] = []
    for sent_name, value in form.multi_items():
        name = sent_name.replace("%22", '"')  # as browsers and HTTP clients write a quotation mark
        if isinstance(value, str):
            items.append((name, value))
        elif value.filename or value.size:
            items.append((name, await value.read()))
    await form.close()
    return items


def _media_type(request: Request) -> tuple[str, str]:
    """Return the body's content type and charset."""
    kind, options = parse_options_header(request.headers.get("content-type") or "none/none")
    charset = options.get(b"charset", b"utf-8").decode("latin-1").lower()
    return kind.decode("latin-1"), charset.replace("utf8", "utf-8")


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


def drop_blanks(body: Body) -> Body:
    """Return the body without what counts as not given: null, blank texts, and empty objects and files. `EMPTY_VALUES` stay."""
    empty = {name: EMPTY_VALUES[name] for name, value in body.fields.items() if _is_empty_value(name, value)}
    return replace(body, fields=(_given(body.fields) or {}) | empty, files={name: data for name, data in body.files.items() if data})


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
        return {name: given for name, inner in value.items() if (given := _given(inner)) is not None} or None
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
    return int(value) if isinstance(value, float) and value.is_integer() and abs(value) <= EXACT else value


def check_marks(*texts: bytes) -> None:
    """Raises InvalidRequestError for JSON texts with too many values together, before they are parsed.

    Parsing ten million values takes seconds and a gigabyte. Commas and brackets inside of strings do not count.
    """
    # Enough for most bodies, at a millisecond per MB.
    if sum(text.count(mark) for text in texts for mark in (b",", b"[", b"{")) <= MOST_MARKS:
        return
    marks = chain.from_iterable(map(MARK.finditer, texts))
    if any(islice(marks, MOST_MARKS, None)):
        raise _too_many()


def check_count(fields: Any) -> None:
    """Raises InvalidRequestError for too many values (pydantic needs minutes to report a million faults) and for NUL.

    PostgreSQL cannot store NUL.
    """
    tracks = fields.get(TRACKS) if isinstance(fields, dict) else None
    if _has_more(tracks, MAX_TRACK_VALUES):
        raise too_many_points()
    if _has_more(fields if tracks is None else fields | {TRACKS: None}, MAX_VALUES):
        raise _too_many()


def _has_more(whole: Any, most: int) -> bool:
    count, waiting = 0, [whole]
    while waiting:
        value = waiting.pop()
        inner = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
        if isinstance(value, str) and "\0" in value:
            raise InvalidRequestError("a text contains the character NUL; leave it out")
        count += len(inner)
        if count > most:
            return True
        waiting.extend(inner)
    return False


def too_many_points() -> InvalidRequestError:
    return InvalidRequestError(f"tracks must be at most {MOST_TRACKS} of at most {MOST_POINTS} points each; leave some out", field=TRACKS)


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
            raise _twice(name)
        if isinstance(value, bytes):
            files[name] = value
        elif len(path) > 2 and not path[1]:
            listed.setdefault(path[0], []).append((path[2:], value))
        else:
            _put(fields, path, value, name=name)
    for name, parts in listed.items():
        if name in fields:
            raise _twice(name)
        fields[name] = [_make_object(rows, name=name) for rows in _rows(parts, name=name)]
    check_count(fields)
    return Body(fields, files)


def _path_of(name: str) -> list[str]:
    """Split a field's name: a[b][] is a, b and an empty part, which stands for the next item of a list."""
    if not BRACKETED.fullmatch(name):
        return [name]
    outer, *inner = name.split("[")
    return [outer, *(part.removesuffix("]") for part in inner)]


def _put(into: dict[str, Any], path: list[str], value: str, *, name: str) -> None:
    key, *rest = path
    if not rest:
        if key in into:
            raise _twice(name)
        into[key] = value
        return
    inner = into.setdefault(key, {} if rest[0] else [])
    if isinstance(inner, list) and rest == [""]:
        inner.append(value)
    elif isinstance(inner, dict) and rest[0]:
        _put(inner, rest, value, name=name)
    else:
        raise _twice(name)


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


def _twice(name: str) -> InvalidRequestError:
    field = name.partition("[")[0]
    return InvalidRequestError(f"{name} is given twice; give it once", field=field)


def _bounded(receive: Receive) -> Receive:
    size = 0

    async def receive_within_limit() -> Message:
        nonlocal size
        message = await receive()
        size += len(message.get("body", b""))
        if size > MAX_BYTES:
            raise HTTPException(413, f"the body must be at most {MAX_BYTES} bytes; send smaller files")
        return message

    return receive_within_limit
