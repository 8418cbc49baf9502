"""Send a file from the proxy, fetching it from an ingress part by part, as fast as the client reads it.

A part is the byte range that one call to an ingress returns. The proxy writes each part to the client in smaller chunks.

Serve has no back-pressure from a client to a replica. If the ingress sent the file itself, the whole file would occupy
Ray's object store, which the latents need, until the client had read it.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import ExitStack
from contextvars import Context
from typing import Any
from weakref import WeakValueDictionary

from ray.exceptions import RayError
from ray.serve.exceptions import RayServeException

from aiprod_components.errors import UnavailableError
from deployments.api.front.admission import SLOT_SECONDS, Slot
from deployments.service.file_ranges import CHUNK_BYTES, FileRange
from deployments.telemetry.logs import logger

log = logger(__name__)

# Max memory of all unsent parts. One tenant may use half. Once the budget is used up, each part is only one chunk long.
BUDGET_BYTES = 128 * 2**20
FIRST_PART_BYTES = 2 * 2**20
MAX_PART_BYTES = 8 * 2**20  # parts are large because a call to an ingress costs as much as copying several megabytes
MAX_BUFFER_SECONDS = 2.0  # the unsent rest of a part is dropped after this time, and read again when the client resumes
MAX_CONCURRENT_READS = 4  # max concurrent reads, so that downloads leave the ingress time for other requests

# Fetches one part from an ingress.
ReadRange = Callable[[FileRange], Coroutine[Any, Any, bytes]]
# Writes bytes, given with their offset in the file, and returns when the connection can take more.
WriteChunk = Callable[[bytes, int], Awaitable[None]]


class _Part:
    """Holds a part of a file, and counts its size against the memory budget until `drop` is called.

    All parts share the counter `held`, which has the bytes that each tenant holds in memory.
    """

    def __init__(self, held: Counter[str], tenant: str, size: int) -> None:
        self._held = held
        self._charged = Counter({tenant: size})
        self._held += self._charged
        self.data = b""

    def drop(self) -> None:
        self._held -= self._charged
        self._charged.clear()
        self.data = b""


class Downloads:
    """Sends files. A download holds one part at a time.

    The size of a part follows the client's speed. If the client read 1 MB of a part within MAX_BUFFER_SECONDS,
    the next part has 2 MB.
    """

    def __init__(self, read: ReadRange) -> None:
        self._read = read
        self._reading = asyncio.Semaphore(MAX_CONCURRENT_READS)
        # A download takes its tenant's lock to wait for `_reading`. So only one download per tenant waits, and tenants alternate.
        self._tenant_locks = WeakValueDictionary[str, asyncio.Lock]()
        self._held = Counter[str]()  # the bytes that each tenant's parts hold in memory

    async def send(self, file: FileRange, write: WriteChunk, *, tenant: str) -> None:
        """Write a range in chunks. Raises UnavailableError if it cannot be read to its end."""
        start = file.start
        wanted = FIRST_PART_BYTES
        while start < file.end:
            async with self._tenant_locks.setdefault(tenant, asyncio.Lock()):
                await self._reading.acquire()
            slot = Slot(self._reading.release, SLOT_SECONDS)  # reads that hang must not hold up the others
            free_bytes = min(BUDGET_BYTES // 2 - self._held[tenant], BUDGET_BYTES - self._held.total())
            size = max(min(wanted, free_bytes), CHUNK_BYTES)
            sent = await self._send_part(FileRange(file.key, start, min(start + size, file.end)), write, slot, tenant=tenant)
            start += sent
            wanted = min(2 * sent, MAX_PART_BYTES)

    async def _send_part(self, file: FileRange, write: WriteChunk, slot: Slot, *, tenant: str) -> int:
        """Send a part, and return how many bytes the client has read in time: at least one chunk."""
        part = _Part(self._held, tenant, file.end - file.start)
        sent = 0
        with ExitStack() as held:
            held.callback(part.drop)
            part.data = await self._fetch(file, slot)
            if len(part.data) != file.end - file.start:
                raise UnavailableError(f"the file has changed or is gone at byte {file.start}; download it again")
            held.callback(asyncio.get_running_loop().call_later(MAX_BUFFER_SECONDS, part.drop).cancel)
            while chunk := part.data[sent : sent + CHUNK_BYTES]:
                await write(chunk, file.start + sent)
                sent += len(chunk)
        return sent

    async def _fetch(self, part: FileRange, slot: Slot) -> bytes:
        try:
            # In a context of its own: Serve would take the call for a part of the client's request.
            return await asyncio.create_task(self._read(part), context=Context())
        except (RayError, RayServeException, TimeoutError) as error:
            log.warning("a download of %s ended at byte %d: %s", part.key, part.start, type(error).__name__)
            raise UnavailableError(f"the file could not be read from byte {part.start} on; ask again from there") from error
        finally:
            slot.end()
