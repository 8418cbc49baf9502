"""Ask as clients do: the request reader, in JSON or by a form, or the API over HTTP."""

import asyncio
import base64
import json
import time
from collections.abc import Callable
from typing import Any

from starlette.requests import Request

from deployments.api.http.bodies import read_body
from deployments.service.parsing.body import Body, parse_form, parse_json
from deployments.service.parsing.planned_request import PlannedRequest
from testbed.servers.api import READER, Api

SMALL = {"prompt": "a red ball", "num_frames": 5, "size": "64x64", "num_inference_steps": 2, "seed": 3}
NOBODY = "video_" + "0" * 32


def data_url(data: bytes) -> str:
    return f"data:image/png;base64,{base64.b64encode(data).decode()}"


def received(body: bytes, *, content_type: str) -> Body:
    """What a route reads of a request's body."""

    async def receive() -> dict[str, Any]:
        return {"type": "http.request", "body": body, "more_body": False}

    return asyncio.run(read_body(Request({"type": "http", "headers": [(b"content-type", content_type.encode())]}, receive)))


def asked(**fields: Any) -> PlannedRequest:
    return READER.read(parse_json(json.dumps({"prompt": "a red ball", **fields}).encode()))


def asked_by_form(*items: tuple[str, str | bytes]) -> PlannedRequest:
    return READER.read(parse_form([("prompt", "a red ball"), *items]))


def made(api: Api, **fields: Any) -> dict[str, Any]:
    answer = api.client().post("/v1/videos", json={**SMALL, **fields})
    assert answer.status_code == 200, answer.text
    return answer.json()


def eventually(holds: Callable[[], bool]) -> None:
    """Wait until it holds."""
    deadline = time.monotonic() + 60
    while not holds():
        assert time.monotonic() < deadline
        time.sleep(0.02)
