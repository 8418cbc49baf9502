"""Apply admission control to HTTP requests, and send large files to clients, as a middleware of Serve's proxy.

Our code in the proxy is called the "front". For a download, the ingress only names the file, and the front sends it.

Serve finds the middleware through RAY_SERVE_HTTP_PROXY_CALLBACK_IMPORT_PATH.
"""

import asyncio
import re
import uuid
from collections import deque

from starlette.datastructures import Headers, QueryParams
from starlette.middleware import Middleware
from starlette.requests import ClientDisconnect
from starlette.responses import JSONResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from aiprod_components.errors import OverloadedError, UnavailableError
from deployments.api.bearer import bearer_key
from deployments.api.front.admission import Admission, Slot
from deployments.api.front.front import LINK_VIEWERS, PREFLIGHTS, Front, get_process_front
from deployments.api.leaving import is_behind_haproxy
from deployments.api.peer_users import IS_OWNER_KEY, is_owners_request
from deployments.service.file_ranges import FILE_RANGE_KEY, VIA_FRONT_KEY
from deployments.service.problems import problem_of

# The paths of health checks, which have their own admission queue. Paths with /v1/ belong to the API, and never match.
# This pattern and the next also match if the server runs below a path prefix.
HEALTH_PATH = re.compile(r"(?!.*/v1/).*/(healthz|readyz|health)")
# The paths of requests that may block for a long time, for example until a video is done or a report has had its turn.
BLOCKING_PATH = re.compile(r"/v1/(videos/(sync|wait|[^/]+/(stream|cancel))|images/generations|analytics|usage)$")
SERVE_PATHS = ("/-/healthz", "/-/routes")  # paths that Serve's proxy answers itself
READ_AHEAD_BYTES = 2**16  # how much of a waiting request's body is read, to notice a disconnect


def middlewares() -> list[Middleware]:
    """Return the middleware that Serve adds to its proxy: none if HAProxy replaces that proxy."""
    return [] if is_behind_haproxy() else [Middleware(HttpFront, front=get_process_front())]


class _Client:
    """Wraps a request's connection, so that a disconnect can be noticed before the application reads from it."""

    def __init__(self, receive: Receive) -> None:
        self._receive = receive
        self._read_ahead = deque[Message]()
        self.has_left = False

    async def receive(self) -> Message:
        return self._read_ahead.popleft() if self._read_ahead else await self._read()

    async def wait_until_gone(self) -> None:
        """Return when the client has disconnected.

        A disconnect shows only after the body has been read, so it goes unnoticed if the body exceeds READ_AHEAD_BYTES.
        """
        size = 0
        while not self.has_left:
            if size > READ_AHEAD_BYTES:
                await asyncio.Future[None]()  # stop reading, and wait until this task is cancelled
            message = await self._read()
            self._read_ahead.append(message)
            size += len(message.get("body", b""))

    async def _read(self) -> Message:
        message = await self._receive()
        self.has_left |= message["type"] == "http.disconnect"
        return message


class HttpFront:
    """Makes each request wait for a slot (see `admission.py`). If the ingress responds with a file's key, sends that file."""

    def __init__(self, app: ASGIApp, front: Front) -> None:
        self._app = app
        self._front = front

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http" or scope["path"] in SERVE_PATHS:
            await self._app(scope, receive, send)
            return
        scope = {**scope, VIA_FRONT_KEY: True, IS_OWNER_KEY: is_owners_request(scope)}  # the ingress may be on another machine
        query = QueryParams(scope["query_string"])
        key = bearer_key(Headers(scope=scope).get("authorization"))
        admission = self._front.requests
        if probe := HEALTH_PATH.fullmatch(scope["path"]):
            address, _ = scope.get("client") or ("", 0)
            admission = self._front.probes
            tenant = f"{address} {probe[1]}"
        elif scope["method"] == "OPTIONS":  # browsers send no key with a preflight
            tenant = PREFLIGHTS
        else:
            tenant = LINK_VIEWERS if not key and "token" in query else await self._front.tenant_of(key)
        client = _Client(receive)
        try:
            slot = await _enter(admission, tenant, client, may_wait="wait" in query or BLOCKING_PATH.search(scope["path"]) is not None)
        except OverloadedError as error:
            self._front.count_refusal("http")
            await _refusal(error, scope)(scope, receive, send)
            return
        if slot is not None:
            try:
                await self._app(scope, client.receive, self._sender(send, client, slot, tenant))
            finally:
                slot.end()

    def _sender(self, send: Send, client: _Client, slot: Slot, tenant: str) -> Send:
        is_broken = False

        async def write(chunk: bytes, offset: int) -> None:
            if client.has_left:
                raise ClientDisconnect
            await send({"type": "http.response.body", "body": chunk, "more_body": True})

        async def send_with_files(message: Message) -> None:
            nonlocal is_broken
            slot.end()
            if is_broken:  # the response is left without its end, so that any client sees that it is cut off
                return
            if FILE_RANGE_KEY not in message:
                await send(message)
                return
            try:
                await self._front.downloads.send(message[FILE_RANGE_KEY], write, tenant=tenant)
            except ClientDisconnect, UnavailableError:
                is_broken = True

        return send_with_files


async def _enter(admission: Admission, tenant: str, client: _Client, *, may_wait: bool) -> Slot | None:
    """Wait for a slot. Return None if the client disconnects first. Raises OverloadedError."""
    if admission.has_free_slot(tenant):
        return await admission.enter(tenant, may_wait=may_wait)
    entering = asyncio.create_task(admission.enter(tenant, may_wait=may_wait))
    watching = asyncio.create_task(client.wait_until_gone())
    try:
        await asyncio.wait([entering, watching], return_when=asyncio.FIRST_COMPLETED)
    finally:
        watching.cancel()
        has_left = entering.cancel()
    return None if has_left else entering.result()


def _refusal(error: OverloadedError, scope: Scope) -> JSONResponse:
    problem = problem_of(error)
    headers = {
        "retry-after": str(problem.retry_after),
        "x-request-id": Headers(scope=scope).get("x-request-id") or str(uuid.uuid4()),
        # The proxy does not know the allowed origins, and a refusal tells a page nothing private.
        "access-control-allow-origin": "*",
        "access-control-expose-headers": "*",
    }
    return JSONResponse(problem.document(), problem.status, headers, media_type="application/problem+json")
