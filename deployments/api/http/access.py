"""Find out who sends an HTTP request, and whether they may."""

from collections.abc import Sequence
from dataclasses import dataclass

from fastapi import Request

from aiprod_components.errors import UnauthenticatedError
from deployments.api.bearer import bearer_key
from deployments.api.http.other_sites import refuse_origin
from deployments.api.local_clients import check_local, is_loopback
from deployments.service.auth import Caller
from deployments.service.videos import VideoService


@dataclass(frozen=True)
class Access:
    """Authorizes requests.

    Without `needs_keys`, only clients on this machine are answered, whatever address the proxy
    listens on. In both cases a browser's page must be the server's own, or of `allowed_origins`.
    """

    service: VideoService
    needs_keys: bool
    allowed_origins: Sequence[str]

    async def authorize(self, request: Request, scope: str) -> Caller:
        """Return the caller. Raises UnauthenticatedError, ForbiddenError or RateLimitedError."""
        if not self.needs_keys:
            _check_local(request, self.allowed_origins)
        key = bearer_key(request.headers.get("authorization"))
        return await self.service.authenticate(key, scope=scope)


def _check_local(request: Request, allowed_origins: Sequence[str]) -> None:
    """Raises UnauthenticatedError for clients on other machines, and for pages of other sites in a browser on this machine.

    The client's address alone would let any page in the operator's browser create videos, or read them after rebinding a name.
    """
    peer, host, origin = request.client.host if request.client else "", request.url.hostname or "", request.headers.get("origin")
    check_local(is_local=is_loopback(peer) and (host == "localhost" or is_loopback(host)), headers=request.headers.items())
    if origin is not None and origin not in (f"{request.url.scheme}://{request.url.netloc}", *allowed_origins):
        raise UnauthenticatedError(refuse_origin(origin))
