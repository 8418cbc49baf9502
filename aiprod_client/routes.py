"""Build the client's HTTP requests, with one function for each route of the API. Nothing is sent here."""

import re
from collections.abc import Iterable, Mapping
from typing import Any
from uuid import uuid4

from aiprod_client import payloads
from aiprod_client.connection import Request
from aiprod_client.errors import AiprodClientError
from aiprod_client.media import MediaFile
from aiprod_client.video import VideoJob

VIDEOS = "/v1/videos"
MODELS = Request("GET", "/v1/models")
READ_TIMEOUT_SECONDS = 45.0  # an event stream that is silent this long counts as broken; the server sends something every 15 s
# A video stream is fetched in pieces of this size, one request each. This limits what the server buffers for a slow reader.
STREAM_PIECE_BYTES = 4 * 2**20
LONG_POLL_SECONDS = 30  # how long the server holds a long poll; proxies end silent requests after a minute


def plan(body: Mapping[str, Any]) -> Request:
    """Build a request that asks how a video would be made, without creating it."""
    return Request("POST", "/v1/plans", content=payloads.encode(body))


def ready(*, timeout: float) -> Request:
    """Build a request that asks whether the server is ready."""
    return Request("GET", "/readyz", timeout=timeout)


def new_video(body: Mapping[str, Any], *, key: str | None, path: str = "") -> Request:
    """Build a request that creates a video. `path` is appended to /v1/videos, as for a remix.

    `key` is the idempotency key, which makes the request safe to retry. If it is None, a new key is generated.
    """
    return _idempotent_post(path, payloads.encode(body), key=key)


def edit(body: Mapping[str, Any], video: MediaFile, *, key: str | None) -> Request:
    return _idempotent_post("/edits", payloads.encode(body, video=video), key=key)


def _idempotent_post(path: str, content: payloads.Payload, *, key: str | None) -> Request:
    return Request("POST", VIDEOS + path, content=content, headers={"idempotency-key": key or str(uuid4())})


def list_videos(*, limit: int, after: str | None, order: str, id: str | None) -> Request:
    query = {"limit": limit, "order": order, "after": after, "id": id}
    return Request("GET", VIDEOS, params={name: value for name, value in query.items() if value is not None})


def retrieve(video: str | VideoJob) -> Request:
    return Request("GET", _path_of(video))


def retrieve_ended(video: str | VideoJob) -> Request:
    """Build a long poll that returns when the job has ended, or after LONG_POLL_SECONDS."""
    return Request("GET", _path_of(video), params={"wait": LONG_POLL_SECONDS}, timeout=READ_TIMEOUT_SECONDS)


def ended(ids: Iterable[str], *, wait: bool) -> Request:
    """Build a request for those jobs that have ended. With `wait`, it returns when there is one, or after LONG_POLL_SECONDS."""
    params = {"wait": LONG_POLL_SECONDS if wait else 0}
    content = payloads.encode_json({"ids": list(ids)})
    return Request("POST", f"{VIDEOS}/wait", params, content=content, timeout=READ_TIMEOUT_SECONDS)


def delete(video: str | VideoJob) -> Request:
    return Request("DELETE", _path_of(video))


def cancel(video: str | VideoJob, *, timeout: float | None = None) -> Request:
    return Request("POST", f"{_path_of(video)}/cancel", timeout=timeout)


def events(video: str | VideoJob, *, previews: bool) -> Request:
    # Compression would hold back events.
    headers = {"accept": "text/event-stream", "accept-encoding": "identity"}
    return Request(
        "GET", f"{_path_of(video)}/events", params={} if previews else {"previews": "false"}, headers=headers, timeout=READ_TIMEOUT_SECONDS
    )


def content(video: str | VideoJob, *, variant: str) -> Request:
    # A range counts the bytes that are sent: they must be the file's own, uncompressed.
    return Request("GET", f"{_path_of(video)}/content", params={"variant": variant}, headers={"accept-encoding": "identity"})


def stream(video: str | VideoJob, *, offset: int) -> Request:
    params = {"offset": offset, "length": STREAM_PIECE_BYTES}
    return Request("GET", f"{_path_of(video)}/stream", params=params, headers={"accept-encoding": "identity"})


def links(video: str | VideoJob, *, expires_in: int) -> Request:
    return Request("POST", f"{_path_of(video)}/links", content=payloads.encode_json({"expires_in": expires_in}))


def _path_of(video: str | VideoJob) -> str:
    return f"{VIDEOS}/{id_of(video)}"


def id_of(video: str | VideoJob) -> str:
    """Return a video's id. Raises AiprodClientError for text that is not an id, and could lead to another path."""
    name = video if isinstance(video, str) else video.id
    if not re.fullmatch(r"[A-Za-z0-9_-]{1,128}", name):
        raise AiprodClientError(f"{name!r} is not a video's id, such as video_0123456789abcdef", code="invalid_request", param="video")
    return name
