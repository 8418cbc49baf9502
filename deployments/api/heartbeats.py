"""Add heartbeats to a stream while it has nothing to send.

Proxies close idle responses. And gRPC's server closes a connection whose client sends keepalive pings while it gets no
messages.
"""

import asyncio
from collections.abc import AsyncGenerator
from typing import TypeVar

HEARTBEAT_SECONDS = 15.0

T = TypeVar("T")


async def with_heartbeats(source: AsyncGenerator[T, None]) -> AsyncGenerator[T | None, None]:
    """Yield the items of a source, and None after every HEARTBEAT_SECONDS without one."""
    next_item = asyncio.ensure_future(anext(source, None))
    try:
        while True:
            done, _ = await asyncio.wait([next_item], timeout=HEARTBEAT_SECONDS)
            if not done:
                yield None
                continue
            if (item := next_item.result()) is None:
                return
            yield item
            next_item = asyncio.ensure_future(anext(source, None))
    finally:
        if next_item.cancel():  # wait for the cancelled read: a running generator cannot be closed
            await asyncio.wait([next_item])
        await source.aclose()
