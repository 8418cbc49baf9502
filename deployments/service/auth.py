"""Authenticate callers by their API key, and check its scopes and rate."""

import math
import time
from dataclasses import dataclass

from limits import parse
from limits.storage import MemoryStorage
from limits.strategies import MovingWindowRateLimiter

from aiprod_components.errors import ForbiddenError, RateLimitedError, UnauthenticatedError
from deployments.jobs.keys import KeyStore
from deployments.jobs.threads import in_database_thread

# METRICS and ADMIN are for operators: figures of all tenants, and the usage of each.
READ, WRITE, METRICS, ADMIN = "read", "write", "metrics", "admin"
SCOPES = (READ, WRITE, METRICS, ADMIN)
LOCAL_TENANT = "local"  # owns everything on a server without keys
LONGEST_WAIT = 120  # seconds that a caller is asked to wait, at most


@dataclass(frozen=True)
class Caller:
    """The caller of a request. A tenant sees only its own videos."""

    tenant: str
    scopes: frozenset[str]
    key_id: str | None = None


class Authenticator:
    """Checks keys, scopes and rates."""

    def __init__(self, keys: KeyStore, *, are_needed: bool, rate: str) -> None:
        self._keys, self._are_needed, self._rate = keys, are_needed, parse(rate)
        # Each ingress replica counts its own requests, so two replicas allow twice the rate. A shared count would add a network call to
        # every request, and the job queue has limits of its own.
        self._limiter = MovingWindowRateLimiter(MemoryStorage())

    async def caller(self, key: str | None, *, scope: str, count: bool = True) -> Caller:
        """Return the caller, and `count` a request towards its rate. Raises UnauthenticatedError, ForbiddenError or RateLimitedError."""
        caller = await self._identify(key)
        if count:
            self._count(caller.key_id or caller.tenant)
        if scope not in caller.scopes:
            raise ForbiddenError(
                f"the API key lacks the scope {scope} (it has {', '.join(sorted(caller.scopes)) or 'none'}); use a key with it"
            )
        return caller

    def _count(self, caller: str) -> None:
        """Count a request. Raises RateLimitedError when its caller has sent too many."""
        if self._limiter.hit(self._rate, caller):
            return
        reset_at = self._limiter.get_window_stats(self._rate, caller).reset_time
        wait = min(max(math.ceil(reset_at - time.time()), 1), LONGEST_WAIT)
        raise RateLimitedError(f"rate limit reached: {self._rate}; try again in {wait} s", retry_after=wait)

    async def _identify(self, key: str | None) -> Caller:
        if not self._are_needed:
            return Caller(LOCAL_TENANT, frozenset(SCOPES))
        if not key:
            raise UnauthenticatedError("an API key is required; send it as: Authorization: Bearer ap_…")
        found = await in_database_thread(self._keys.find, key)
        if found is None:
            raise UnauthenticatedError("the API key is unknown, expired or revoked; make one with: aiprod keys create")
        return Caller(found.tenant, frozenset(found.scopes), found.id)
