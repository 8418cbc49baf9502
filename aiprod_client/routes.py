"""Build the client's HTTP requests, with one function for each route of the API. Nothing is sent here."""

import base64
import re
from collections.abc import Iterable, Iterator, Mapping
from json import dumps
from typing import Any
from uuid import uuid4

import httpx2

from aiprod_client.connection import Request
from aiprod_client.errors import AiprodClientError
from aiprod_client.settings import FILE_LISTS, FILES
from aiprod_client.video import VideoJob

VIDEOS = "/v1/videos"
JSON = "application/json"
DATA_URL = re.compile(r"data:[^,]*;base64,")
MODELS = Request("GET", "/v1/models")
MAX_JSON_BYTES = 35_000_000  # the server's limit; a larger body could break the connection before the refusal arrives
MAX_FORM_BYTES = 535_000_000  # the largest multipart form, which carries videos and audio as files
READ_TIMEOUT_SECONDS = 45.0  # an event stream that is silent this long counts as broken; the server sends something every 15 s
# A video stream is fetched in pieces of this size, one request each. This limits what the server buffers for a slow reader.
STREAM_PIECE_BYTES = 4 * 2**20
LONG_POLL_SECONDS = 30  # how long the server holds a long poll; proxies end silent requests after a minute


def plan(body: Mapping[str, Any]) -> Request:
    """Build a request that asks how a video would be made, without creating it."""
    content, content_type = _encode(body)
    return Request("POST", "/v1/plans", content=content, headers={"content-type": content_type})


def ready(*, timeout: float) -> Request:
    """Build a request that asks whether the server is ready."""
    return Request("GET", "/readyz", timeout=timeout)


def new_video(body: Mapping[str, Any], *, key: str | None, path: str = "") -> Request:
    """Build a request that creates a video. `path` is appended to /v1/videos, as for a remix.

    `key` is the idempotency key, which makes the request safe to retry. If it is None, a new key is generated.
    """
    return _idempotent_post(path, *_encode(body), key=key)


def edit(body: Mapping[str, Any], video: bytes, *, key: str | None) -> Request:
    return _idempotent_post("/edits", *_encode_form(body, {"video": video}), key=key)


def _encode(body: Mapping[str, Any]) -> tuple[bytes, str]:
    """Return the encoded body and its content type: JSON, or a multipart form if videos and audio make the JSON too large."""
    # httpx2's JSON encoding is not used, because it raises on NaN. The server's error for NaN is better: it names the field.
    content = dumps(body).encode()
    files = {} if len(content) <= MAX_JSON_BYTES else dict(_large_files(body))
    if not files:
        return content, JSON
    del content  # frees its memory before the form is built
    fields = {name: value for name, value in body.items() if name not in files}
    # Some fields are lists of files. An entry that is sent as a separate part of the form becomes {"file": PART_NAME}.
    for name in FILE_LISTS:
        if isinstance(listed := body.get(name), list):
            entries = {f"{name}.{index}": entry for index, entry in enumerate(listed)}
            fields[name] = [{"file": part} if part in files else entry for part, entry in entries.items()]
    if shots := _shots_of(body):
        fields["shots"] = [{name: value for name, value in shot.items() if f"shots.{index}.{name}" not in files} for index, shot in shots]
    return _encode_form(fields, files)


def _shots_of(body: Mapping[str, Any]) -> list[tuple[int, Mapping[str, Any]]]:
    """Return a film's shots with their numbers; none if they are malformed, which the server explains."""
    shots = body.get("shots")
    return list(enumerate(shots)) if isinstance(shots, list) and all(isinstance(shot, Mapping) for shot in shots) else []


def _large_files(body: Mapping[str, Any]) -> Iterator[tuple[str, bytes]]:
    """Yield the videos and audio that a body has as data URLs, each with its field's name, such as `reference_videos.0`."""
    media = [(name, key, body.get(name)) for name, key in FILES.values()]
    for name, key in FILE_LISTS.items():
        if isinstance(listed := body.get(name), list):
            media += [(f"{name}.{index}", key, each) for index, each in enumerate(listed)]
    for index, shot in _shots_of(body):
        media += [(f"shots.{index}.{name}", key, shot.get(name)) for name, key in (*FILES.values(), ("video", "video_url"))]
    for name, key, medium in media:
        if key != "image_url" and isinstance(medium, Mapping) and (start := DATA_URL.match(str(medium.get(key)))):
            yield name, base64.b64decode(medium[key][start.end() :])


def _encode_form(body: Mapping[str, Any], files: Mapping[str, bytes]) -> tuple[bytes, str]:
    """Encode a form once: each repetition under a key must send the same bytes."""
    fields = {name: value if isinstance(value, str) else dumps(value) for name, value in body.items() if value is not None}
    parts = {name: (name, data, "application/octet-stream") for name, data in files.items()}
    form = httpx2.Request("POST", "http://encoded.invalid", data=fields, files=parts)
    return form.read(), form.headers["content-type"]


def _idempotent_post(path: str, content: bytes, content_type: str, *, key: str | None) -> Request:
    headers = {"content-type": content_type, "idempotency-key": key or str(uuid4())}
    return Request("POST", VIDEOS + path, content=content, headers=headers)


def list_videos(*, limit: int, after: str | None, order: str) -> Request:
    return Request("GET", VIDEOS, params={"limit": limit, "order": order, **({} if after is None else {"after": after})})


def retrieve(video: str | VideoJob) -> Request:
    return Request("GET", _path_of(video))


def retrieve_ended(video: str | VideoJob) -> Request:
    """Build a long poll that returns when the job has ended, or after LONG_POLL_SECONDS."""
    return Request("GET", _path_of(video), params={"wait": LONG_POLL_SECONDS}, timeout=READ_TIMEOUT_SECONDS)


def ended(ids: Iterable[str], *, wait: bool) -> Request:
    """Build a request for those jobs that have ended. With `wait`, it returns when there is one, or after LONG_POLL_SECONDS."""
    params = {"wait": LONG_POLL_SECONDS if wait else 0}
    content = dumps({"ids": list(ids)}).encode()
    return Request("POST", f"{VIDEOS}/wait", params, {"content-type": "application/json"}, content, timeout=READ_TIMEOUT_SECONDS)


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
    body, content_type = _encode({"expires_in": expires_in})
    headers = {"content-type": content_type}
    return Request("POST", f"{_path_of(video)}/links", content=body, headers=headers)


def _path_of(video: str | VideoJob) -> str:
    return f"{VIDEOS}/{id_of(video)}"


def id_of(video: str | VideoJob) -> str:
    """Return a video's id. Raises AiprodClientError for text that is not an id, and could lead to another path."""
    name = video if isinstance(video, str) else video.id
    if not re.fullmatch(r"[A-Za-z0-9_-]{1,128}", name):
        raise AiprodClientError(f"{name!r} is not a video's id, such as video_0123456789abcdef", code="invalid_request", param="video")
    return name
