"""Parse the server's HTTP responses into the dataclasses of `video.py`, or into an AiprodClientError."""

import base64
import json
from typing import Any

import httpx2
from pydantic import TypeAdapter, ValidationError

from aiprod_client.errors import AiprodClientError
from aiprod_client.retries import read_retry_after
from aiprod_client.video import Event, PreviewEvent, VideoEvent, VideoJob, VideoLinks, VideoPage

# Validators that turn JSON into the dataclasses.
_JOB = TypeAdapter(VideoJob)
_LINKS = TypeAdapter(VideoLinks)
_PAGE = TypeAdapter(VideoPage)


def error_of(response: httpx2.Response) -> AiprodClientError:
    """Convert an error response into an AiprodClientError, with the server's message if it has one."""
    request_id = response.headers.get("x-request-id")
    try:
        document = response.json()
        error = document["error"]
        message, code, param = error["message"], error["code"], error.get("param")
    except (ValueError, KeyError, TypeError):
        message = f"the server answered {response.status_code} {response.reason_phrase} and gave no reason"
        document = {}
        code = "http_error"
        param = None
    return AiprodClientError(
        message,
        code=code,
        param=param,
        status=response.status_code,
        request_id=request_id,
        retry_after=read_retry_after(response),
        subcode=document.get("subcode"),
        hint=document.get("hint"),
    )


def read_record(response: httpx2.Response, *, required: str) -> dict[str, Any]:
    """Return the response's JSON object.

    `required` names a field that an AIPROD server always sends in this response. If that field is missing, the URL leads
    to some other server, and AiprodClientError is raised.
    """
    try:
        record = response.json()
    except ValueError:
        record = None
    if not isinstance(record, dict) or required not in record:
        server = str(response.url.copy_with(raw_path=b"/")).rstrip("/")
        raise not_aiprod(f"{server} is not an AIPROD server: its answer has no field {required!r}")
    return record


def read_video(response: httpx2.Response) -> VideoJob:
    return video_of(read_record(response, required="id"))


def read_page(response: httpx2.Response) -> VideoPage:
    record = read_record(response, required="data")
    try:
        return _PAGE.validate_python({**record, "data": [video_of(item) for item in record["data"]]})
    except (ValidationError, TypeError) as error:
        raise not_aiprod(f"the server sent an invalid list of videos: {error}") from error


def read_links(response: httpx2.Response) -> VideoLinks:
    try:
        return _LINKS.validate_python(read_record(response, required="video"))
    except ValidationError as error:
        raise not_aiprod(f"the server sent invalid links: {error}") from error


def video_of(record: dict[str, Any]) -> VideoJob:
    try:
        return _JOB.validate_python({**record, "record": record})
    except (ValidationError, TypeError) as error:
        raise not_aiprod(f"the server sent an invalid video: {error}") from error


def event_of(kind: str, data: str) -> Event | None:
    """Return an event, or None for an empty one and for a kind that this version of the client does not know."""
    if kind not in ("video", "preview") or not data:
        return None
    try:
        record = json.loads(data)
        return VideoEvent(video_of(record)) if kind == "video" else _preview(record["image"])
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise not_aiprod(f"the server sent an invalid {kind} event: {error}") from error


def not_aiprod(message: str) -> AiprodClientError:
    """Return the error for a response that no AIPROD server sends."""
    return AiprodClientError(" ".join(message.split()), code="not_aiprod")


def _preview(url: str) -> PreviewEvent:
    kind, _, data = url.partition(",")
    return PreviewEvent(base64.b64decode(data, validate=True), kind.removeprefix("data:").partition(";")[0])
