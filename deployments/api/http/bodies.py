"""Read the body of an HTTP request, within limits of size and time."""

import asyncio
from codecs import BOM_UTF8

from python_multipart.multipart import parse_options_header
from starlette.exceptions import HTTPException
from starlette.formparsers import MultiPartException, MultiPartParser
from starlette.requests import Request
from starlette.types import Message, Receive

from aiprod_components.errors import InvalidRequestError
from deployments.service.auth import Caller
from deployments.service.parsing.body import MAX_BYTES, MAX_MULTIPART_BYTES, Body, parse_form, parse_json
from deployments.service.temporary_space import report_full_temp_disk
from deployments.service.upload_budget import IDLE_TIMEOUT_SECONDS, ChargeBytes, UploadBudget

# Max bytes of JSON that are parsed on the event loop. Larger bodies are parsed in a thread, so that other requests need not wait.
MAX_INLINE_PARSE_BYTES = 100_000
# A multipart part whose content type starts with one of these is a file.
FILE_TYPE_PREFIXES = (b"image/", b"video/", b"audio/", b"application/octet-stream")


async def receive_body(request: Request, budget: UploadBudget, caller: Caller, *, may_be_empty: bool = False) -> Body:
    """Read a body that may contain large files. While it arrives, count its bytes against the tenant's upload budget.

    This function releases these bytes when it returns. The service (`deployments/service`) then counts the whole body again.
    """
    with budget.hold(caller.tenant) as charge:
        return await read_body(request, may_be_empty=may_be_empty, charge=charge)


async def read_body(request: Request, *, may_be_empty: bool = False, charge: ChargeBytes | None = None) -> Body:
    """Read a request's body. Raises InvalidRequestError, or HTTPException 408, 413 or 415.

    A body that is not multipart and starts with `{` is read as JSON whatever its content type, because `curl -d` labels
    JSON as a form. `charge` adds the received bytes to an upload budget. The higher size limit for files applies only
    to multipart bodies, and only if `charge` is given.
    """
    kind, charset = _media_type(request)
    if charset not in ("utf-8", "us-ascii"):
        raise HTTPException(415, f"the body must be in UTF-8, got {charset!r}")
    is_multipart = kind == "multipart/form-data"
    maximum = MAX_MULTIPART_BYTES if is_multipart and charge is not None else MAX_BYTES
    declared = request.headers.get("content-length", "")
    _check_size(int(declared) if declared.isdecimal() else 0, max_bytes=maximum)  # before any of it is kept
    limited_receive = _size_limited(time_limited(request.receive), max_bytes=maximum, charge=charge)
    bounded = Request(request.scope, limited_receive)  # the same request, but reading its body enforces both limits
    if is_multipart:
        return parse_form(await _multipart_items(bounded))
    data = await bounded.body()
    if not data.strip():
        if may_be_empty:
            return parse_json(b"{}")
        raise InvalidRequestError('the body is empty; send JSON, such as {"prompt": "a red ball"}')
    if kind == "application/json" or data.removeprefix(BOM_UTF8).lstrip()[:1] == b"{":
        return parse_json(data) if len(data) <= MAX_INLINE_PARSE_BYTES else await asyncio.to_thread(parse_json, data)
    if kind == "application/x-www-form-urlencoded":
        return parse_form([(name, value) for name, value in (await bounded.form()).multi_items() if isinstance(value, str)])
    raise HTTPException(415, f"content-type must be application/json or multipart/form-data, got {kind!r}")


class _PartsParser(MultiPartParser):
    """Treats a multipart part as a file if its content type says so, even without a file name."""

    def on_headers_finished(self) -> None:
        part = self._current_part
        kind = dict(part.item_headers).get(b"content-type", b"").lower()
        disposition = part.content_disposition or b""
        if kind.startswith(FILE_TYPE_PREFIXES) and b"filename" not in parse_options_header(disposition)[1]:
            part.content_disposition = disposition + b'; filename="unnamed"'
        super().on_headers_finished()


async def _multipart_items(request: Request) -> list[tuple[str, str | bytes]]:
    """Return the names and values of a form's parts, without the file fields in which a browser's user chose no file."""
    try:
        with report_full_temp_disk():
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
    if sum(len(value) for _, value in items if isinstance(value, str)) > MAX_BYTES:
        raise HTTPException(413, f"a form's texts must be at most {MAX_BYTES} bytes; send videos as files")
    return items


def _media_type(request: Request) -> tuple[str, str]:
    """Return the body's content type and charset."""
    kind, options = parse_options_header(request.headers.get("content-type") or "none/none")
    charset = options.get(b"charset", b"utf-8").decode("latin-1").lower()
    return kind.decode("latin-1"), charset.replace("utf8", "utf-8")


def read_ids(body: Body) -> list[str]:
    """Return the ids of a JSON body. Raises InvalidRequestError."""
    ids = body.fields.get("ids")
    if not body.is_json or not isinstance(ids, list) or not all(isinstance(each, str) for each in ids):
        raise InvalidRequestError(f'ids must be a list of texts, got {str(ids)[:60]}; send JSON: {{"ids": ["video_0123…"]}}', field="ids")
    if unknown := sorted(body.fields.keys() - {"ids"}):
        raise InvalidRequestError(f"{unknown[0][:60]} is not a field of this body; send ids alone", field=unknown[0][:60])
    return ids


def time_limited(receive: Receive) -> Receive:
    """Let the reading of a body raise HTTPException 408 when its client falls silent."""

    async def receive_in_time() -> Message:
        try:
            async with asyncio.timeout(IDLE_TIMEOUT_SECONDS):
                return await receive()
        except TimeoutError as error:
            message = f"no part of the body has come for {IDLE_TIMEOUT_SECONDS:g} s; send the request again"
            raise HTTPException(408, message) from error

    return receive_in_time


def _size_limited(receive: Receive, *, max_bytes: int, charge: ChargeBytes | None) -> Receive:
    size = 0

    async def receive_within_limit() -> Message:
        nonlocal size
        message = await receive()
        piece = len(message.get("body", b""))
        size += piece
        _check_size(size, max_bytes=max_bytes)
        if charge is not None:
            charge(piece)
        return message

    return receive_within_limit


def _check_size(size: int, *, max_bytes: int) -> None:
    if size > max_bytes:
        way_out = "send smaller files" if max_bytes > MAX_BYTES else "send videos as files of a multipart body"
        raise HTTPException(413, f"the body must be at most {max_bytes} bytes; {way_out}")
