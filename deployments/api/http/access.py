"""Authenticate and authorize HTTP requests."""

from collections.abc import Sequence
from dataclasses import dataclass

from fastapi import Request

from aiprod_components.errors import UnauthenticatedError
from deployments.addresses import is_local_host, is_loopback
from deployments.api.bearer import bearer_key
from deployments.api.http.link_urls import read_link
from deployments.api.http.other_sites import origin_refusal_message
from deployments.api.local_clients import check_local, check_same_user
from deployments.api.peer_users import is_owners_request
from deployments.service.auth import METRICS, READ, Caller
from deployments.service.videos import VideoService


@dataclass(frozen=True)
class Access:
    """Authorizes requests, normally by their API key.

    A server without API keys applies three checks instead:

    - The client must be on this machine, whatever address the proxy listens on.
    - A request from a browser must come from the server's own page, or from one of `allowed_origins`.
    - The client must run as the same user as the server, unless it reads the metrics.

    A signed link is a URL with a token that opens one job's output. A request for it needs to pass only the first check.
    """

    service: VideoService
    allowed_origins: Sequence[str]

    @property
    def needs_keys(self) -> bool:
        """Whether the server is known to require API keys. `Authenticator.needs_keys` also looks for newly created keys."""
        return self.service.authenticator.keys_required

    async def authorize(self, request: Request, scope: str, *, is_poll: bool) -> Caller:
        """Return the caller, who needs the permission `scope`. Raises UnauthenticatedError, ForbiddenError or RateLimitedError.

        `is_poll` says that the request only reads the caller's own jobs or files. Such requests have a separate rate limit.
        """
        key = bearer_key(request.headers.get("authorization"))
        is_keyless = not await self.service.authenticator.needs_keys(key)
        if is_keyless:
            _check_same_machine(request)
        if scope == READ and (link := read_link(request)) is not None:
            return await self.service.links.verify(link.token, link.video_id, link.target)
        if is_keyless:
            _check_origin(request, self.allowed_origins)
        if is_keyless and scope != METRICS:
            check_same_user(is_owner=is_owners_request(request.scope))
        return await self.service.authenticate(key, scope=scope, is_poll=is_poll)


def _check_same_machine(request: Request) -> None:
    """Refuse clients on other machines. Refuse foreign host names too, which protects against DNS rebinding."""
    peer = request.client.host if request.client else ""
    host = request.url.hostname or ""
    is_local = is_loopback(peer) and is_local_host(host)
    check_local(is_local=is_local, headers=request.headers.items())


def _check_origin(request: Request, allowed_origins: Sequence[str]) -> None:
    """Refuse requests from other sites' pages. They pass the address check, since the browser runs on this machine."""
    origin = request.headers.get("origin")
    own = f"{request.url.scheme}://{request.url.netloc}"
    if origin is not None and origin not in (own, *allowed_origins):
        raise UnauthenticatedError(origin_refusal_message(origin))
