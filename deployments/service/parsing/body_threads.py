"""Parse request bodies in threads, so that parsing does not block the event loop.

Decoding the media in a body may take a minute. Two rules keep such a body from delaying other requests:
bodies without media have their own threads, and one tenant cannot occupy all threads for media.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Protocol

from aiprod_components.errors import RateLimitedError
from deployments.messages.threads import await_thread
from deployments.service.parsing.body import Body
from deployments.service.parsing.films import SHOTS
from deployments.service.parsing.other_clients import MAY_HOLD_MEDIA
from deployments.service.parsing.uploads import MEDIA_NAMES

TEXT_THREADS = 2
MEDIA_THREADS = 3
MEDIA_PER_TENANT = 2  # max media threads that one tenant may use at once, so that a thread is left for other tenants
WAITING_PER_TENANT = 128  # max bodies with media per tenant, counting both those that wait and those being parsed


class RunInThread(Protocol):
    """Calls a function in a thread and returns its result."""

    def __call__[T](self, call: Callable[..., T], /, *arguments: Any) -> Awaitable[T]: ...


@dataclass
class _MediaQueue:
    """Tracks a tenant's bodies with media. `length` counts those that are being parsed and those that wait."""

    slots: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(MEDIA_PER_TENANT))
    length: int = 0


class BodyThreads:
    """Holds the threads that parse bodies. They are separate from the database's threads, so slow uploads delay no other requests."""

    def __init__(self) -> None:
        self._text = ThreadPoolExecutor(TEXT_THREADS, "text-reader")
        self._media = ThreadPoolExecutor(MEDIA_THREADS, "media-reader")
        self._queues: dict[str, _MediaQueue] = {}

    @asynccontextmanager
    async def reserve(self, tenant: str, *, media: bool) -> AsyncGenerator[RunInThread]:
        """Yield a function that runs a call in a parsing thread. With `media`, first wait for one of the tenant's slots.

        Raises RateLimitedError if too many of the tenant's bodies are waiting.
        """
        if not media:
            yield partial(_run, self._text)
            return
        queue = self._queues.setdefault(tenant, _MediaQueue())
        if queue.length >= WAITING_PER_TENANT:
            raise RateLimitedError(f"{WAITING_PER_TENANT} of your requests with images or videos are being read; try again in 5 s")
        queue.length += 1
        try:
            async with queue.slots:
                yield partial(_run, self._media)
        finally:
            queue.length -= 1
            if not queue.length:
                del self._queues[tenant]


def has_media(body: Body) -> bool:
    """Return whether a body may have images, videos or audio, or URLs of them."""
    return bool(body.files) or any(body.fields.get(name) is not None for name in MEDIA_NAMES | MAY_HOLD_MEDIA | {SHOTS})


async def _run[T](threads: Executor, call: Callable[..., T], /, *arguments: Any) -> T:
    return await await_thread(threads.submit(call, *arguments), on_cancel=lambda: None)
