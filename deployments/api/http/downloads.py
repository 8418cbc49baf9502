"""Respond with a file, or with the byte range of it that the client asks for."""

import re
from collections.abc import Mapping

from fastapi.responses import Response, StreamingResponse
from starlette.types import Receive, Scope, Send

from aiprod_components.errors import UnsatisfiableRangeError
from deployments.api.http.video_headers import warnings_header
from deployments.service.content import Content
from deployments.service.file_ranges import FILE_RANGE_KEY, VIA_FRONT_KEY
from deployments.storage.file_names import content_disposition

RANGE = re.compile(r"bytes=(\d{0,18})-(\d{0,18})", re.ASCII | re.IGNORECASE)


class ContentResponse(StreamingResponse):
    """Sends a file's bytes from `start` up to `end` (excluded).

    The ingress does not send a large range itself. It only tells the front (our code in Serve's proxy) the file's key in
    the artifact store and the range. The front then reads the bytes from the store, and sends them to the client.
    """

    def __init__(self, content: Content, headers: Mapping[str, str], *, start: int = 0, end: int, status: int = 200) -> None:
        super().__init__(content.read(start, end), status, headers, media_type=content.media_type)
        self._file = content.large_range(start, end)  # what the front should send, or None if the ingress sends the bytes

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        # The front adds VIA_FRONT_KEY to the ASGI scope of each request that passes through it.
        if self._file is None or VIA_FRONT_KEY not in scope:
            await super().__call__(scope, receive, send)
            return
        await send({"type": "http.response.start", "status": self.status_code, "headers": self.raw_headers})
        # The front replaces this empty body with the file's bytes.
        await send({"type": "http.response.body", "body": b"", "more_body": True, FILE_RANGE_KEY: self._file})
        await send({"type": "http.response.body", "body": b"", "more_body": False})


def cache_headers(tag: str) -> dict[str, str]:
    """Return the headers that let a client cache the file under the ETag `tag`, and make it revalidate each time."""
    return {"etag": tag, "cache-control": "private, max-age=0, must-revalidate"}


def file_response(content: Content, range_header: str | None, *, tag: str, is_head: bool = False) -> Response:
    """Respond with a file, or with a part of it. `tag` is the file's ETag."""
    headers = {**cache_headers(tag), "accept-ranges": "bytes", "content-disposition": content_disposition(content.name)}
    headers |= warnings_header(content.warnings)
    part = parse_range(range_header, size=content.size)
    start, end = part or (0, content.size)
    headers |= {"content-length": str(end - start)}
    if part is not None:
        headers["content-range"] = f"bytes {start}-{end - 1}/{content.size}"
    status = 200 if part is None else 206
    body_end = start if is_head else end  # the response to HEAD has no body
    return ContentResponse(content, headers, start=start, end=body_end, status=status)


def parse_range(header: str | None, *, size: int) -> tuple[int, int] | None:
    """Return the start and end (excluded) of a Range header. Raises UnsatisfiableRangeError.

    Return None, which means the whole file, if the header is missing or invalid, or names several ranges.
    """
    match = RANGE.fullmatch(header or "")
    if match is None or match.group() == "bytes=-":
        return None
    first, last = match.groups()
    if not first:  # `bytes=-N` means the last N bytes
        start, end = max(size - int(last), 0), size
    else:
        start = int(first)
        end = min(int(last) + 1, size) if last else size
        if last and int(last) < int(first):
            return None
    if start >= size or start >= end:
        raise UnsatisfiableRangeError(f"the file has {size} bytes, and the range begins at {start}", field="range", size=size)
    return start, end
