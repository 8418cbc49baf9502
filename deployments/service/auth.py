"""Authenticate a caller by API key, and enforce that key's scopes (permissions) and rate limits."""

import asyncio
import math
import time
from contextlib import suppress
from dataclasses import dataclass

from limits import RateLimitItem, RateLimitItemPerMinute, parse
from limits.storage import MemoryStorage
from limits.strategies import FixedWindowRateLimiter, MovingWindowRateLimiter

from aiprod_components.errors import ForbiddenError, InvalidLinkError, RateLimitedError, Subcode, UnauthenticatedError, UnavailableError
from deployments.config.settings import ApiArgs
from deployments.jobs.db.threads import in_database_thread
from deployments.jobs.keys import KEY_SECRET_PATTERN, KeyStore

# The scopes, or permissions, that an API key can have.
READ = "read"
WRITE = "write"
METRICS = "metrics"
ADMIN = "admin"  # may read the statistics of all tenants, but not their jobs
OPERATOR = "operator"  # may manage the jobs of all tenants, but not read their files; includes READ and ADMIN
SCOPES = (READ, WRITE, METRICS, ADMIN, OPERATOR)
# Clients poll their jobs, so reads have a higher rate limit than other requests. By default, each job that a tenant may
# queue adds this many reads per minute. That is twice as often as SGLang's client polls.
POLLS_PER_MINUTE = 120
LOCAL_TENANT = "local"  # the tenant of all requests on a server without keys
MAX_RETRY_AFTER_SECONDS = 120  # max seconds that a rate-limited caller is asked to wait
KEY_CHECK_SECONDS = 1.0  # how often a server without keys checks whether the first key has been created
# The timeout of that check, in seconds. It is short, because many requests need no database themselves, and must not
# wait long while the database is down.
KEY_CHECK_TIMEOUT = 0.5


@dataclass(frozen=True)
class Link:
    """Describes a signed link: a URL that gives access to one video, without an API key, until it expires."""

    video_id: str
    expires_at: int


@dataclass(frozen=True)
class Caller:
    """Identifies the caller of a request. A tenant sees only its own videos."""

    tenant: str
    scopes: frozenset[str]
    key_id: str | None = None
    link: Link | None = None  # set if the caller has a signed link instead of a key
    key_expires_at: int | None = None


class Authenticator:
    """Checks API keys, their scopes and their rate limits.

    Keys are required if the config says so, or as soon as the database has a key. They then stay required until the
    process ends, so neither revoking the last key nor erasing its tenant opens the server to everyone.
    """

    def __init__(self, keys: KeyStore, args: ApiArgs) -> None:
        self._keys = keys
        self.keys_required = args.keys or keys.has_any()
        self._keys_checked_at = -math.inf
        # Each ingress replica counts its own requests, so two replicas allow twice the rate. A shared count would add a network call to
        # every request, and the job queue has limits of its own.
        self._writes = (MovingWindowRateLimiter(MemoryStorage()), parse(args.rate))
        self._others = (MovingWindowRateLimiter(MemoryStorage()), parse(args.rate))
        # Polls use a fixed window, since a moving window would store an entry for each poll.
        self._polls = (FixedWindowRateLimiter(MemoryStorage()), _read_rate(args))

    async def needs_keys(self, key: str | None) -> bool:
        """Return whether a request that brings this key, or none, must be authenticated."""
        if self.keys_required:
            return True
        if key and KEY_SECRET_PATTERN.fullmatch(key):  # the first key may have just been created, so check at once
            await self._look_for_keys()
        elif time.monotonic() - self._keys_checked_at >= KEY_CHECK_SECONDS:
            self._keys_checked_at = time.monotonic()
            with suppress(UnavailableError, TimeoutError):
                await asyncio.wait_for(self._look_for_keys(), KEY_CHECK_TIMEOUT)
        return self.keys_required

    async def _look_for_keys(self) -> None:
        if await in_database_thread(self._keys.has_any):
            self.keys_required = True

    async def caller(
        self,
        key: str | None,
        *,
        scope: str,
        is_counted: bool = True,
        is_poll: bool = False,
    ) -> Caller:
        """Return the caller. With `is_counted`, the request counts towards the caller's rate limit.

        Raises UnauthenticatedError, ForbiddenError or RateLimitedError.
        """
        caller = await self._identify(key)
        if is_counted:
            self.count(caller, scope, is_poll=is_poll)
        if scope not in caller.scopes:
            raise ForbiddenError(
                f"the API key lacks the scope {scope} (it has {', '.join(sorted(caller.scopes)) or 'none'}); use a key with it"
            )
        return caller

    async def viewer(self, link: Link, *, key_id: str | None) -> Caller:
        """Return the holder of a verified link. Raises InvalidLinkError or RateLimitedError."""
        if key_id is None and not await self.needs_keys(None):
            tenant = LOCAL_TENANT
        elif key_id and (key := await in_database_thread(self._keys.find_by_id, key_id)):
            tenant = key.tenant
        else:
            message = "the API key that made the link is not valid any more; ask for a new link"
            raise InvalidLinkError(message, field="token")
        caller = Caller(tenant, frozenset([READ]), key_id, link)
        self.count(caller, READ, is_poll=True)
        return caller

    def count(self, caller: Caller, scope: str, *, is_poll: bool = False) -> None:
        """Count a request towards the rate of writes, polls or all others. Raises RateLimitedError.

        A poll reads the caller's own jobs, batches or files.
        """
        if scope == WRITE:
            limiter, rate = self._writes
        elif is_poll:
            limiter, rate = self._polls
        else:
            limiter, rate = self._others
        name = caller.key_id or caller.tenant
        if caller.link is not None:  # a video's viewers must not use up the rate of its key
            name = f"{name} {caller.link.video_id}"
        if limiter.hit(rate, name):
            return
        reset_at = limiter.get_window_stats(rate, name).reset_time
        wait = min(max(math.ceil(reset_at - time.time()), 1), MAX_RETRY_AFTER_SECONDS)
        raise RateLimitedError(f"rate limit reached: {rate}; try again in {wait} s", retry_after=wait)

    async def _identify(self, key: str | None) -> Caller:
        if not await self.needs_keys(key):
            return Caller(LOCAL_TENANT, frozenset(SCOPES))
        if not key:
            raise UnauthenticatedError("an API key is required", hint="send it as: Authorization: Bearer ap_…", subcode=Subcode.KEY_MISSING)
        found = await in_database_thread(self._keys.find, key)
        if found is None:
            raise UnauthenticatedError("the API key is unknown, expired or revoked; make one with: aiprod keys create")
        scopes = found.scopes | {READ, ADMIN} if OPERATOR in found.scopes else found.scopes
        expires_at = None if found.expires_at is None else math.floor(found.expires_at)
        return Caller(found.tenant, scopes, found.id, key_expires_at=expires_at)


def _read_rate(args: ApiArgs) -> RateLimitItem:
    """Return the configured rate of polls, or `rate` plus the polls of a tenant's full queue."""
    if args.read_rate is not None:
        return parse(args.read_rate)
    rate = parse(args.rate)
    per_minute = math.ceil(60 * rate.amount / rate.get_expiry())
    return RateLimitItemPerMinute(per_minute + POLLS_PER_MINUTE * args.queue.max_queued)
