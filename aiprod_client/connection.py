"""Send HTTP requests to the server, and retry them after transient errors.

Any failure to get a response, such as a timeout or a refused connection, becomes a NoAnswerError.
"""

import math
import os
import re
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, field
from itertools import count
from typing import Any

import httpx2

from aiprod_client.backends import Backend, T
from aiprod_client.errors import AiprodClientError, NoAnswerError
from aiprod_client.media import CHUNK_BYTES
from aiprod_client.payloads import Payload
from aiprod_client.responses import error_of
from aiprod_client.retries import NO_DEADLINE, Deadline, Retries

DEFAULT_SERVER = "http://127.0.0.1:8000"
CONNECT_SECONDS = 10.0  # the timeout for opening a connection


@dataclass(frozen=True)
class Request:
    """An idempotent HTTP request, which is safe to retry. `timeout` overrides the client's, in seconds."""

    method: str
    path: str
    params: Mapping[str, str | int] = field(default_factory=dict[str, str | int])
    headers: Mapping[str, str] = field(default_factory=dict[str, str])
    content: Payload | None = None
    timeout: float | None = None


class Connection:
    """Sends requests to one server. `backend` does the I/O, either async or blocking. `Client` documents the other arguments."""

    def __init__(self, backend: type[Backend], base_url: str | None, *, api_key: str | None, timeout: float, retries: Retries) -> None:
        default_server = os.environ.get("AIPROD_SERVER") or DEFAULT_SERVER
        self.server = default_server if base_url is None else base_url
        self.backend = backend(http_options(self.server, api_key=api_key, timeout=timeout))
        self.retries = retries
        self._timeout = timeout or math.inf

    async def send(self, request: Request, *, deadline: Deadline = NO_DEADLINE, retries: Retries | None = None) -> httpx2.Response:
        """Return the complete response, retrying after transient errors. Raises AiprodClientError with the last failure's message.

        No wait lasts beyond `deadline`. `retries` overrides the connection's own.
        """
        for failures in count(1):  # the number of failed tries, including this try if it fails
            response = None
            try:
                response = await self.try_once(request, deadline=deadline)
                if response.is_success:
                    return response
                error = error_of(response)
            except NoAnswerError as no_answer:
                error = no_answer
            delay = (retries or self.retries).delay(failures, response)
            if delay is None:
                raise error
            await self.backend.sleep(deadline.cap(delay))
        raise AssertionError("counting has no end")

    async def try_once(self, request: Request, *, deadline: Deadline = NO_DEADLINE) -> httpx2.Response:
        """Send the request once, and return the complete response, whatever its status."""
        async with self.open(request, deadline=deadline, follow_redirects=False) as response:
            with self._no_answer_errors():
                await response.aread()
            return response

    @asynccontextmanager
    async def open(
        self, request: Request, *, deadline: Deadline = NO_DEADLINE, follow_redirects: bool = True
    ) -> AsyncIterator[httpx2.Response]:
        """Yield a response to stream with `chunks` or `events`, and close it after the block. An error's body is already read."""
        headers = dict(request.headers)
        content = None
        if (payload := request.content) is not None:
            headers |= {"content-type": payload.content_type, "content-length": str(payload.size)}
            content = b"".join(payload.chunks()) if payload.size <= CHUNK_BYTES else self.backend.as_content(payload.chunks())
        arguments = {
            "method": request.method,
            "url": request.path,
            "params": dict(request.params) or None,
            "headers": headers,
            "content": content,
            "timeout": _http_timeout(deadline.cap(request.timeout or self._timeout)),
        }
        with self._no_answer_errors():
            response = await self.backend.send(arguments, follow_redirects=follow_redirects)
        try:
            if response.is_error:
                with self._no_answer_errors():
                    await response.aread()
            yield response
        finally:
            await response.aclose()

    def chunks(self, response: httpx2.Response) -> AsyncIterator[bytes]:
        """Yield the body as it arrives."""
        return self._read(response, response.aiter_bytes(), NO_DEADLINE)

    def events(self, response: httpx2.Response, *, deadline: Deadline) -> AsyncIterator[httpx2.ServerSentEvent]:
        """Yield the body's server-sent events as they arrive."""
        return self._read(response, aiter(httpx2.EventSource(response, max_event_size=None)), deadline)

    async def _read(self, response: httpx2.Response, parts: AsyncIterator[T], deadline: Deadline) -> AsyncIterator[T]:
        while True:
            with self._no_answer_errors(), self.backend.time_limit(response, deadline.cap()):
                part = await anext(parts, None)
            if part is None:
                return
            yield part

    @contextmanager
    def _no_answer_errors(self) -> Iterator[None]:
        try:
            yield
        except (httpx2.TimeoutException, TimeoutError) as error:
            raise NoAnswerError(f"{self._failed_host(error)} did not answer in time", code="timeout") from error
        except httpx2.HTTPError as error:
            raise NoAnswerError(f"{self._failed_host(error)} cannot be reached ({error})", code="unreachable") from error

    def _failed_host(self, error: Exception) -> str:
        """Name the host that failed: the server, or the bucket that it redirected to."""
        mine = url = httpx2.URL(self.server)
        if isinstance(error, httpx2.RequestError):
            with suppress(RuntimeError):  # it has no request
                url = error.request.url
        if (url.scheme, url.host, url.port) == (mine.scheme, mine.host, mine.port):
            return self.server
        return f"{url.scheme}://{url.netloc.decode()}, where {self.server} keeps the file,"


def http_options(base_url: str, *, api_key: str | None, timeout: float) -> dict[str, Any]:
    """Return the options of an httpx2 client. Raises AiprodClientError for an invalid URL or API key."""
    try:
        url = httpx2.URL(base_url)
    except (httpx2.InvalidURL, UnicodeError) as error:
        raise AiprodClientError(f"{base_url!r} is not a URL: {error}", code="invalid_url") from error
    if url.scheme not in ("http", "https") or not url.host or not (url.port is None or 0 < url.port < 65536):
        raise AiprodClientError(f"{base_url!r} is not a server's URL, such as {DEFAULT_SERVER}", code="invalid_url")
    return {"base_url": url, "headers": _authorization(api_key), "timeout": _http_timeout(timeout)}


def _authorization(api_key: str | None) -> dict[str, str]:
    key = (os.environ.get("AIPROD_API_KEY", "") if api_key is None else api_key).strip()
    if not key:
        return {}
    if not re.fullmatch(r"[!-~]+", key):
        raise AiprodClientError("the API key is invalid: it must be ASCII letters, digits and signs without spaces", code="invalid_api_key")
    return {"authorization": f"Bearer {key}"}


def _http_timeout(seconds: float) -> httpx2.Timeout:
    return httpx2.Timeout(None if math.isinf(seconds) else seconds, connect=min(seconds, CONNECT_SECONDS))
