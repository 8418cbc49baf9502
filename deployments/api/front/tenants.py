"""Tell Serve's proxy which tenant an API key belongs to, so that the proxy can queue requests by tenant.

The proxy asks an ingress replica, and caches the answer. The answer only selects the request's queue, and is not
authentication: the ingress checks the key of every request itself.
"""

import asyncio
import hashlib
import time
from collections.abc import Awaitable, Callable, Sequence
from contextvars import Context
from dataclasses import dataclass

from ray.exceptions import RayError
from ray.serve.exceptions import RayServeException

from deployments.telemetry.logs import logger

log = logger(__name__)

MAX_KEYS = 100_000  # max number of cached API keys
MAX_KEY_LENGTH = 100  # max characters of an API key; a longer key is not looked up
MAX_KEYS_PER_LOOKUP = 500  # max keys in one call to an ingress
CACHE_TTL_SECONDS = 60.0  # a key is looked up again after this time, since it may have been revoked
CALL_TIMEOUT_SECONDS = 2.0  # timeout for one lookup
PAUSE_SECONDS = 0.05  # pause between lookups; during a flood of wrong keys, many keys then share one lookup

# Asks an ingress for the tenant of each API key. The result has None for an invalid key.
FindTenants = Callable[[Sequence[str]], Awaitable[Sequence[str | None]]]


@dataclass(frozen=True)
class _CachedTenant:
    """A cached result of a lookup."""

    tenant: str
    at: float  # when the key was looked up, on the monotonic clock


class TenantCache:
    """Caches the tenants of valid keys, by the keys' hashes.

    Only one lookup runs at a time. Keys that arrive during a lookup are collected for the next lookup.
    """

    def __init__(self, find: FindTenants) -> None:
        self._find = find
        self._cache: dict[bytes, _CachedTenant] = {}
        # The keys that wait for the next lookup. A key's event is set when that lookup has ended.
        self._pending: dict[str, asyncio.Event] = {}
        self._lookup_task: asyncio.Task[None] | None = None

    async def tenant_of(self, key: str | None) -> str | None:
        """Return the key's tenant, or None if the key is missing or wrong, or no ingress could look it up."""
        if not key or len(key) > MAX_KEY_LENGTH:
            return None
        found = self._cache.get(_hash(key))
        if found is None:
            await self._queue_lookup(key).wait()
            found = self._cache.get(_hash(key))
        elif time.monotonic() - found.at > CACHE_TTL_SECONDS:
            self._queue_lookup(key)
        return None if found is None else found.tenant

    def _queue_lookup(self, key: str) -> asyncio.Event:
        if self._lookup_task is None or self._lookup_task.done():
            self._lookup_task = asyncio.create_task(self._look_up(), context=Context())  # it outlives the request that starts it
        return self._pending.setdefault(key, asyncio.Event())

    async def _look_up(self) -> None:
        while self._pending:
            asked, self._pending = self._pending, {}
            keys = list(asked)
            try:
                async with asyncio.timeout(CALL_TIMEOUT_SECONDS):
                    for start in range(0, len(keys), MAX_KEYS_PER_LOOKUP):
                        some = keys[start : start + MAX_KEYS_PER_LOOKUP]
                        self._remember(some, await self._find(some))
            except (RayError, RayServeException, TimeoutError) as error:
                log.info("looking up the tenants of %d keys failed: %s", len(keys), type(error).__name__)
            finally:
                for answered in asked.values():
                    answered.set()
            await asyncio.sleep(PAUSE_SECONDS)

    def _remember(self, keys: Sequence[str], tenants: Sequence[str | None]) -> None:
        for key, tenant in zip(keys, tenants, strict=True):
            self._cache.pop(_hash(key), None)
            if tenant is not None:
                self._cache[_hash(key)] = _CachedTenant(tenant, time.monotonic())
        while len(self._cache) > MAX_KEYS:
            del self._cache[next(iter(self._cache))]


def _hash(key: str) -> bytes:
    return hashlib.sha256(key.encode(errors="replace")).digest()
