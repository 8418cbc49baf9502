"""Add heartbeats to a stream while it has nothing to send, so that its connection stays open.

Without heartbeats, proxies close an idle HTTP response. A gRPC server also closes the connection if the client keeps sending
keepalive pings while the server sends no messages.
"""

import asyncio
from collections.abc import AsyncGenerator

HEARTBEAT_SECONDS = 15.0


async def with_heartbeats[T](source: AsyncGenerator[T]) -> AsyncGenerator[T | None]:
    """Yield the items of `source`. Whenever HEARTBEAT_SECONDS pass without an item, yield None as a heartbeat."""
    next_item = asyncio.ensure_future(anext(source, None))  # its result is None when the source has ended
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
