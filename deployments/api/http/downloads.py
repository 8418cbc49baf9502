"""Answer with a file, or with the range of it that the client asks for."""

import re

from fastapi.responses import Response, StreamingResponse

from aiprod_components.errors import UnsatisfiableRangeError
from deployments.service.content import Content
from deployments.storage.file_names import describe_name

RANGE = re.compile(r"bytes=(\d{0,18})-(\d{0,18})", re.ASCII | re.IGNORECASE)


def cache_headers(tag: str) -> dict[str, str]:
    """Headers for a client's cache: it keeps the file, and asks each time whether it is current."""
    return {"etag": tag, "cache-control": "private, max-age=0, must-revalidate"}


def file_response(content: Content, wanted: str | None, *, tag: str, is_head: bool = False) -> Response:
    headers = {**cache_headers(tag), "accept-ranges": "bytes", "content-disposition": describe_name(content.name)}
    part = parse_range(wanted, size=content.size)
    start, end = part or (0, content.size)
    headers |= {"content-length": str(end - start)}
    if part is not None:
        headers["content-range"] = f"bytes {start}-{end - 1}/{content.size}"
    body = content.read(start, start if is_head else end)
    return StreamingResponse(body, 200 if part is None else 206, headers, media_type=content.media_type)


def parse_range(header: str | None, *, size: int) -> tuple[int, int] | None:
    """Return the start and end (not included) of a Range header. None: the whole file, also for several ranges or an invalid header.

    Raises UnsatisfiableRangeError.
    """
    asked = RANGE.fullmatch(header or "")
    if asked is None or asked.group() == "bytes=-":
        return None
    first, last = asked.groups()
    if not first:
        start, end = max(size - int(last), 0), size
    else:
        start, end = int(first), min(int(last) + 1 if last else size, size)
        if last and int(last) < int(first):
            return None
    if start >= size or start >= end:
        raise UnsatisfiableRangeError(f"the file has {size} bytes, and the range begins at {start}", field="range", size=size)
    return start, end
