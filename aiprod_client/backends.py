"""Define how the async client and the blocking client do I/O: through `AsyncBackend` and `BlockingBackend`.

Each API call is written once for both clients, as a coroutine that awaits only its backend. With a BlockingBackend that
coroutine never suspends. So the function `run` below can finish it in the caller's thread, without an event loop.

This is better than an event loop in a background thread: Ctrl-C interrupts the call itself, and the client also works
inside a running event loop and after a fork.
"""

import inspect
import math
import socket
import threading
import time
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from typing import Any, TypeVar

import anyio
import anyio.to_thread
import httpx2

from aiprod_client.transports import AsyncTransport, BlockingTransport

T = TypeVar("T")


class AsyncBackend:
    """Does I/O in an event loop. `options` are the arguments of httpx2's client."""

    def __init__(self, options: dict[str, Any]) -> None:
        self._http = httpx2.AsyncClient(**options, transport=AsyncTransport())

    async def send(self, request: dict[str, Any], *, follow_redirects: bool) -> httpx2.Response:
        """Send a request, given as the arguments of httpx2's `build_request`.

        Return the response as soon as its headers arrive; its body is read with `aread` or `aiter_bytes`.
        """
        return await self._http.send(self._http.build_request(**request), stream=True, follow_redirects=follow_redirects)

    async def as_content(self, chunks: Iterator[bytes]) -> AsyncIterator[bytes]:
        """Pass on the chunks of a request's body. They are read in a thread, since they come from files."""
        while (chunk := await anyio.to_thread.run_sync(next, chunks, None)) is not None:
            yield chunk

    def time_limit(self, response: httpx2.Response, seconds: float) -> AbstractContextManager[Any]:
        """Limit the `with` block, which reads the response's body, to `seconds`. Only `BlockingBackend` needs `response` for this."""
        return anyio.fail_after(seconds)

    async def sleep(self, seconds: float) -> None:
        await anyio.sleep(seconds)

    async def run_blocking(self, function: Callable[..., Any], *args: Any) -> None:
        """Call a function that may take a while, such as writing to a file."""
        await anyio.to_thread.run_sync(function, *args)

    async def notify(self, callback: Callable[[T], object], value: T) -> None:
        """Call a user's callback, and await its result if it is async."""
        result = callback(value)
        if inspect.isawaitable(result):
            await result

    def shield(self, seconds: float) -> AbstractContextManager[Any]:
        """Give the `with` block up to `seconds` to finish, even if its task is being cancelled."""
        return anyio.move_on_after(seconds, shield=True)

    async def close(self) -> None:
        await self._http.aclose()


class BlockingBackend:
    """Does blocking I/O behind the same interface. Its coroutines never suspend."""

    def __init__(self, options: dict[str, Any]) -> None:
        self._http = httpx2.Client(**options, transport=BlockingTransport())

    async def send(self, request: dict[str, Any], *, follow_redirects: bool) -> httpx2.Response:
        response = self._http.send(self._http.build_request(**request), stream=True, follow_redirects=follow_redirects)
        body = _BlockingBody(response)
        return httpx2.Response(
            response.status_code, headers=response.headers, stream=body, request=response.request, extensions=response.extensions
        )

    def as_content(self, chunks: Iterator[bytes]) -> Iterator[bytes]:
        return chunks

    @contextmanager
    def time_limit(self, response: httpx2.Response, seconds: float) -> Iterator[None]:
        if math.isinf(seconds):
            yield
            return
        # httpx2's read timeout restarts with every byte, so a timer shuts the socket down instead.
        connection: socket.socket = response.extensions["network_stream"].get_extra_info("socket")
        timer = threading.Timer(seconds, _shut_down, (connection,))
        timer.daemon = True
        timer.start()
        try:
            yield
        finally:
            timer.cancel()

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    async def run_blocking(self, function: Callable[..., Any], *args: Any) -> None:
        function(*args)

    async def notify(self, callback: Callable[[T], object], value: T) -> None:
        callback(value)

    def shield(self, seconds: float) -> AbstractContextManager[Any]:
        return nullcontext()

    async def close(self) -> None:
        self._http.close()


Backend = AsyncBackend | BlockingBackend


class _BlockingBody(httpx2.AsyncByteStream):
    """Lets coroutines read the body of a response of httpx2's blocking client."""

    def __init__(self, response: httpx2.Response) -> None:
        self._response = response

    async def __aiter__(self) -> AsyncIterator[bytes]:
        for chunk in self._response.iter_raw():
            yield chunk

    async def aclose(self) -> None:
        self._response.close()


def _shut_down(connection: socket.socket) -> None:
    with suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)


def run(call: Awaitable[T]) -> T:
    """Return the result of a coroutine over a BlockingBackend."""
    try:
        next(call.__await__())
    except StopIteration as end:
        return end.value
    raise RuntimeError("a call over a BlockingBackend was suspended")


def run_each(items: AsyncGenerator[T, None]) -> Iterator[T]:
    """Yield what an async generator over a BlockingBackend yields."""
    try:
        with suppress(StopAsyncIteration):
            while True:
                yield run(anext(items))
    finally:
        run(items.aclose())
