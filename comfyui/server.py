"""Run a node's inputs as a video job on an AIPROD server, report its progress and previews, and download its file.

The server's address and key come from the environment or from a file, never from a node: ComfyUI writes its nodes into all files.
"""

import asyncio
import hashlib
import json
import logging
import os
import time
import urllib.request
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from http.client import HTTPException
from itertools import count
from pathlib import Path
from typing import Any

import aiohttp

log = logging.getLogger(__name__)

SETTINGS = Path.home() / ".aiprod.json"
THIS_MACHINE = "http://127.0.0.1:8000"
POLL_SECONDS = 1.0
SILENT_SECONDS = 300.0  # that the server may be away while it has a job
LIST_SECONDS, LISTED_SECONDS = 2.0, 30.0  # to wait for the list of models, and for which it is kept
LIVE = ("queued", "in_progress")
GIVEN = {"prompt", "input_reference", "reference_video"}  # what a pipeline may require: the node has inputs for these

Show = Callable[[int, bytes | None], Awaitable[None]]


class ServerError(Exception):
    """What the server says is wrong."""


class ServerAwayError(ServerError):
    """The server cannot answer now."""


class InterruptedByUser(Exception):  # noqa: N818 - it is none
    """The user cancelled in ComfyUI, and the job has been cancelled too."""


AWAY = (ServerAwayError, aiohttp.ClientConnectionError, aiohttp.ClientPayloadError, TimeoutError)
TIMEOUT = aiohttp.ClientTimeout(total=None, sock_connect=30, sock_read=SILENT_SECONDS)  # a long video takes its time to download


@dataclass(frozen=True)
class Address:
    """Says where the server is, and with which headers it answers."""

    url: str
    headers: Mapping[str, str]

    @classmethod
    def read(cls) -> "Address":
        """Read $AIPROD_SERVER and $AIPROD_API_KEY, and what they leave out from `server` and `api_key` in ~/.aiprod.json.

        Raises ServerError for a file that is not JSON, and for an address that is no URL.
        """
        kept = _read_settings()
        url = os.environ.get("AIPROD_SERVER") or kept.get("server") or THIS_MACHINE
        key = os.environ.get("AIPROD_API_KEY") or kept.get("api_key")
        if not str(url).lower().startswith(("http://", "https://")):
            raise ServerError(f"AIPROD: the server's address is {url!r}; write it as http://gpu-box:8000")
        return cls(url.rstrip("/").removesuffix("/v1"), {"Authorization": f"Bearer {key}"} if key else {})


def _read_settings() -> dict[str, Any]:
    try:
        kept = json.loads(SETTINGS.read_bytes()) if SETTINGS.is_file() else {}  # as bytes: Windows writes a BOM, or UTF-16
    except ValueError:
        kept = None
    if not isinstance(kept, dict):
        raise ServerError(f'AIPROD: {SETTINGS} is no JSON object; write {{"server": "http://gpu-box:8000"}}, or remove it')
    return kept


class Models:
    """The server's models. While it is away, those that it had."""

    def __init__(self) -> None:
        self._last: list[dict[str, Any]] = []
        self._asked_at = -LISTED_SECONDS

    def known(self) -> list[dict[str, Any]]:
        if time.monotonic() - self._asked_at >= LISTED_SECONDS:
            self._asked_at = time.monotonic()
            try:
                address = Address.read()
            except ServerError as error:
                log.warning("%s", error)
                return self._last
            try:
                request = urllib.request.Request(f"{address.url}/v1/models", headers=dict(address.headers))
                with urllib.request.urlopen(request, timeout=LIST_SECONDS) as answer:
                    self._last = _models_in(json.load(answer))
            except (OSError, ValueError, HTTPException) as error:
                log.warning("AIPROD: %s does not list its models (%s); start it, or set AIPROD_SERVER to another", address.url, error)
        return self._last

    @property
    def names(self) -> list[str]:
        """Each model, which chooses its pipeline by what it is given, and each MODEL/PIPELINE that the node can run."""
        names: list[str] = []
        for model in self.known():
            usable = [name for name, pipeline in model["pipelines"].items() if _is_usable(pipeline["fields"])]
            names += [model["id"], *(f"{model['id']}/{name}" for name in usable)]
        return names

    @property
    def loras(self) -> list[str]:
        """The names of all LoRAs but those that follow a video."""
        return sorted({lora["name"] for model in self.known() for lora in model["loras"] if not lora["fault"] and not lora["control"]})

    @property
    def controls(self) -> list[str]:
        """What can be followed in a video, so no tracks, which are drawn."""
        drawn = {lora["name"] for model in self.known() for lora in model["loras"] if lora["control"] == "tracks"}
        return sorted({name for model in self.known() for name in model["abilities"]["control"]} - drawn - {"tracks"})


def _models_in(listed: Any) -> list[dict[str, Any]]:
    """Raises ValueError for the answer of another program: vLLM has the same port and route."""
    with suppress(KeyError, TypeError):
        if all("pipelines" in model for model in listed["data"]):
            return listed["data"]
    raise ValueError("another program answers there")


def _is_usable(schema: Mapping[str, Any]) -> bool:
    """Return whether a pipeline makes pictures, and needs nothing that the node lacks."""
    return "size" in schema["properties"] and GIVEN.issuperset(schema["required"])


async def make_video(body: dict[str, Any], *, show: Show, is_interrupted: Callable[[], bool]) -> bytes:
    """Return the file of the video for a request's body. `show` gets percent and the newest preview.

    The same body finds the same job again, also after ComfyUI was restarted. Raises ServerError and InterruptedByUser.
    """
    address = Address.read()
    try:
        async with aiohttp.ClientSession(headers=address.headers, timeout=TIMEOUT) as http:
            videos, body = f"{address.url}/v1/videos", await _with_both_sides(http, f"{address.url}/v1/plans", body)
            video: dict[str, Any] | None = None
            try:
                video = await _create(http, videos, body)
                return await _await_file(http, f"{videos}/{video['id']}", video, show=show, is_interrupted=is_interrupted)
            # When one node has stopped for the cancel button, ComfyUI cancels the tasks of the others, as it does after an error.
            except (InterruptedByUser, asyncio.CancelledError):
                with suppress(ServerError, *AWAY):  # it has just ended, or nobody can tell the server
                    video = video or await _create(http, videos, body)  # whose answer was on its way
                    await _cancel(http, f"{videos}/{video['id']}")
                raise
    except aiohttp.ClientConnectorError as error:
        raise ServerAwayError(f"AIPROD: {address.url} does not answer ({error}); start it, or set AIPROD_SERVER to another") from error


async def _with_both_sides(http: aiohttp.ClientSession, plans: str, body: dict[str, Any]) -> dict[str, Any]:
    """Add the missing one of width and height: by the shape of the media, or else the model's own."""
    if ("width" in body) == ("height" in body):
        return body
    plan = await _ask(http, "POST", plans, json={name: value for name, value in body.items() if name not in ("width", "height")})
    width, height = map(int, plan["size"].split("x"))
    scale = 1.0
    if "input_reference" in body or "reference_video" in body:
        scale = body["width"] / width if "width" in body else body["height"] / height
    return {"width": round(width * scale), "height": round(height * scale)} | body


async def _await_file(
    http: aiohttp.ClientSession, job: str, video: dict[str, Any], *, show: Show, is_interrupted: Callable[[], bool]
) -> bytes:
    seen_at, said = time.monotonic(), set[str]()
    while True:
        for text in (*video["warnings"], *(finding["text"] for finding in video.get("findings") or ())):
            if text not in said:  # some come only with the video
                said.add(text)
                log.warning("AIPROD: %s", text)
        if video["status"] not in (*LIVE, "completed"):
            raise ServerError((video.get("error") or {}).get("message") or f"the video was {video['status']}")
        if is_interrupted():
            raise InterruptedByUser
        try:
            if video["status"] == "completed":
                return await _download(http, job)
            await show(video["progress"], await _preview(http, job))
            await asyncio.sleep(POLL_SECONDS)
            video, seen_at = await _ask(http, "GET", job), time.monotonic()
        except AWAY:  # the job goes on without us
            if time.monotonic() - seen_at > SILENT_SECONDS:
                raise
            await asyncio.sleep(POLL_SECONDS)


async def _cancel(http: aiohttp.ClientSession, job: str) -> None:
    try:
        await _ask(http, "POST", f"{job}/cancel")
    except asyncio.CancelledError:  # another node saw the cancel button too, and ended the workflow first
        await _ask(http, "POST", f"{job}/cancel")
        raise


async def _download(http: aiohttp.ClientSession, job: str) -> bytes:
    async with http.get(f"{job}/content") as answer:
        await _check(answer)
        return await answer.read()


async def _create(http: aiohttp.ClientSession, videos: str, body: dict[str, Any]) -> dict[str, Any]:
    """Return the job of this body that waits or runs; else a new one.

    A finished one may be of older weights or LoRAs. Only the server can tell, and its result cache spares the work if they are the same.
    """
    digest = hashlib.sha256(json.dumps(body, sort_keys=True).encode()).hexdigest()
    video, numbers = {"status": "none"}, count()
    while video["status"] not in LIVE:
        video = await _ask(http, "POST", videos, json=body, headers={"Idempotency-Key": f"comfyui-{digest}-{next(numbers)}"})
    return video


async def _ask(http: aiohttp.ClientSession, method: str, url: str, **options: Any) -> dict[str, Any]:
    async with http.request(method, url, **options) as answer:
        await _check(answer)
        return await answer.json()


async def _preview(http: aiohttp.ClientSession, job: str) -> bytes | None:
    async with http.get(f"{job}/content", params={"variant": "preview"}) as answer:
        return await answer.read() if answer.ok else None


async def _check(answer: aiohttp.ClientResponse) -> None:
    if not answer.ok:
        try:
            said = (await answer.json(content_type=None))["detail"]
        except (ValueError, KeyError, TypeError):
            said = f"it answers {answer.status}; see that AIPROD_SERVER leads to it"
        raise (ServerAwayError if answer.status in (429, 502, 503, 504) else ServerError)(f"AIPROD: {said}")
