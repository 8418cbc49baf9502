"""an application, with some answers scripted: broken connections, errors, streams as a test wants them; every request is written down"""

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, MutableMapping
from dataclasses import dataclass, field
from typing import Any

from starlette.concurrency import iterate_in_threadpool
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse

Messages = Callable[[MutableMapping[str, Any]], Awaitable[None]]


@dataclass(frozen=True)
class Answer:
    """`cut` ends the connection after so many bytes of the body. A body of pieces is sent as they come."""

    body: bytes | Iterable[bytes] = b""
    status: int = 200
    headers: dict[str, str] = field(default_factory=dict)
    cut: int | None = None


@dataclass(frozen=True)
class Received:
    """A request: `call` is "METHOD /path", `body` is parsed where it is JSON."""

    call: str
    body: Any
    headers: dict[str, str]
    query: dict[str, str]


Respond = Callable[[Received], Answer]


class Scripted:
    """Passes requests on to an ASGI application, but for those whose call ("METHOD /path") is in `answers`.

    Of a list of answers each is given once, the last one from then on. `cuts` ends the connection of the next answers after so many bytes:
    {"content": [1000]} cuts the next download, {"events": [1000, 2000]} the next two event streams.
    """

    def __init__(self, app: Any) -> None:
        self._app = app
        self.answers: dict[str, Answer | list[Answer] | Respond] = {}
        self.received: list[Received] = []
        self.cuts: dict[str, list[int]] = {}

    @property
    def calls(self) -> list[str]:
        return [received.call for received in self.received]

    def bodies(self, call: str) -> list[Any]:
        return [received.body for received in self.received if received.call == call]

    async def __call__(self, scope: Any, receive: Any, send: Messages) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        request = Request(scope, receive)
        body = await request.body()
        call = f"{request.method} {request.url.path}"
        received = Received(call, _parsed(body), dict(request.headers), dict(request.query_params))
        self.received.append(received)
        scripted = self.answers.get(call)
        if isinstance(scripted, list):
            scripted = scripted.pop(0) if len(scripted) > 1 else scripted[0]
        if scripted is None:
            cuts = self.cuts.get(call.rpartition("/")[2])
            await self._app(scope, _replay(body, receive), _cut(send, cuts.pop(0)) if cuts else send)
            return
        answer = scripted if isinstance(scripted, Answer) else await asyncio.to_thread(scripted, received)
        response: Response
        if isinstance(answer.body, bytes):
            response = Response(answer.body, answer.status, answer.headers)
        else:
            response = StreamingResponse(_one_by_one(answer.body), answer.status, answer.headers)
        await response(scope, receive, send if answer.cut is None else _cut(send, answer.cut))


def _parsed(body: bytes) -> Any:
    try:
        return json.loads(body)
    except ValueError:
        return body


def _replay(body: bytes, receive: Any) -> Any:
    """The body that was read, once more; then whatever comes."""
    read = iter([{"type": "http.request", "body": body, "more_body": False}])

    async def again() -> Any:
        return next(read, None) or await receive()

    return again


def _cut(send: Messages, size: int) -> Messages:
    """Sends `size` bytes of the body and never its end, so that the server hangs up."""
    left = size

    async def send_some(message: MutableMapping[str, Any]) -> None:
        nonlocal left
        if message["type"] == "http.response.body":
            body = message.get("body", b"")[:left]
            left -= len(body)
            message = {"type": message["type"], "body": body, "more_body": True}
        await send(message)

    return send_some


async def _one_by_one(pieces: Iterable[bytes]) -> AsyncIterator[bytes]:
    async for piece in iterate_in_threadpool(pieces):
        yield piece
        await asyncio.sleep(0.002)  # so that each arrives by itself


def json_answer(record: Any, *, status: int = 200, headers: dict[str, str] | None = None) -> Answer:
    return Answer(json.dumps(record).encode(), status, {"content-type": "application/json", **(headers or {})})


def problem(
    status: int, message: str, *, code: str, param: str | None = None, headers: dict[str, str] | None = None, **members: str
) -> Answer:
    error = {"message": message, "type": "invalid_request_error", "param": param, "code": code}
    document = {"type": f"urn:aiprod:error:{code}", "title": "an error", "status": status, "detail": message, "error": error}
    return json_answer(document | members, status=status, headers={"content-type": "application/problem+json", **(headers or {})})


def event(kind: str, record: dict[str, Any]) -> bytes:
    return f"event: {kind}\ndata: {json.dumps(record)}\n\n".encode()


def stream(*pieces: bytes, ends: bool = True) -> Answer:
    """Events; without an end, the connection breaks after the last one."""
    return Answer(pieces, 200, {"content-type": "text/event-stream"}, cut=None if ends else sum(map(len, pieces)))
