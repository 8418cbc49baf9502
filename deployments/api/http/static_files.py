"""Serve a web page, such as the playground, from a folder. Each file gets a media type, an ETag and security headers."""

import hashlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

from fastapi import FastAPI, Request
from fastapi.responses import Response
from starlette.exceptions import HTTPException

from deployments.api.http.etags import matches_etag

PAGE = "index.html"
# Media types by suffix. The operating system's table is not used, since it may list JavaScript as text/plain.
MEDIA_TYPES = {
    ".html": "text/html; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
    ".png": "image/png",
    ".mp4": "video/mp4",
    ".LICENSE": "text/plain; charset=utf-8",
    ".md": "text/plain; charset=utf-8",
}
# Sent with every file.
HEADERS = {
    "x-content-type-options": "nosniff",
    "referrer-policy": "no-referrer",
    "cross-origin-opener-policy": "same-origin",
    "cross-origin-resource-policy": "same-origin",
    "permissions-policy": "camera=(), microphone=(), geolocation=(), payment=(), usb=()",
    "cache-control": "no-cache",  # browsers cache the files but revalidate them, so a new release shows at once
}


@dataclass(frozen=True)
class _File:
    content: bytes
    media_type: str
    etag: str


def add_page(app: FastAPI, folder: Path, *, page_path: str, files_path: str, policy: Mapping[str, str | Iterable[str]]) -> None:
    """Serve a folder's index.html at the URL path `page_path`, and all of the folder's files under `files_path`.

    `policy` is the page's content security policy. It maps each directive, such as `script-src`, to the allowed sources.
    """
    files = {path.relative_to(folder).as_posix(): _read_file(path) for path in sorted(folder.rglob("*")) if path.is_file()}
    sources = {directive: value if isinstance(value, str) else " ".join(value) for directive, value in policy.items()}
    rules = (f"{directive} {allowed}" for directive, allowed in sources.items())
    headers = {"content-security-policy": "; ".join(rules), **HEADERS}

    async def page(request: Request) -> Response:
        return _answer(request, files[PAGE], headers)

    async def part(request: Request, name: str) -> Response:
        if name not in files:
            raise HTTPException(404, f"this page has no file {name!r}; open {page_path}")
        return _answer(request, files[name], headers)

    app.add_api_route(page_path, page, methods=["GET", "HEAD"], include_in_schema=False)
    app.add_api_route(f"{files_path}/{{name:path}}", part, methods=["GET", "HEAD"], include_in_schema=False)


def _read_file(path: Path) -> _File:
    content = path.read_bytes()
    return _File(content, MEDIA_TYPES[path.suffix], f'"{hashlib.sha256(content).hexdigest()[:32]}"')


def _answer(request: Request, file: _File, headers: dict[str, str]) -> Response:
    if matches_etag(file.etag, if_none_match=request.headers.get("if-none-match")):
        return Response(status_code=304, headers={**headers, "etag": file.etag})
    return Response(file.content, headers={**headers, "etag": file.etag}, media_type=file.media_type)
