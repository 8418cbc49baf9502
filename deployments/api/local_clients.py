"""Restrict a server without API keys to clients on this machine that run as the server's own user."""

import re
from collections.abc import Iterable

from aiprod_components.errors import ConfigError, UnauthenticatedError
from deployments.addresses import is_loopback
from deployments.api.leaving import is_behind_haproxy

FORWARDED_FOR = re.compile(r'for=("[^"]*"|[^;,\s]*)', re.IGNORECASE)  # finds the clients in a Forwarded header (RFC 7239)


def _remote_clients(headers: Iterable[tuple[str, str]]) -> list[str]:
    """Return the remote clients that a proxy's forwarding headers name.

    Every name other than a loopback address counts as remote, even `for=unknown`.
    """
    named: list[str] = []
    for name, value in headers:
        if name.lower() in ("x-forwarded-for", "x-real-ip"):
            named += value.split(",")
        elif name.lower() == "forwarded":
            named += FORWARDED_FOR.findall(value)
    hosts = (_without_port(client.strip(' "')) for client in named)
    return [host for host in hosts if host and not is_loopback(host)]


def _without_port(client: str) -> str:
    if client.startswith("["):  # an IPv6 address, as in [::1]:8000
        return client[1:].partition("]")[0]
    # Several colons mean an IPv6 address without a port.
    return client.partition(":")[0] if client.count(":") == 1 else client


def check_local(*, is_local: bool, headers: Iterable[tuple[str, str]]) -> None:
    """Raise UnauthenticatedError for a client on another machine, even if a local reverse proxy forwards its request.

    `is_local` says that the connection itself comes from this machine.
    """
    if not is_local:
        raise UnauthenticatedError("without API keys this server answers only clients on its own machine; start it with keys: true")
    if remote := _remote_clients(headers):
        raise UnauthenticatedError(
            f"without API keys this server answers only clients on its own machine, and a proxy sends this request for {remote[0][:60]!r}; "
            "start it with keys: true"
        )


def check_same_user(*, is_owner: bool) -> None:
    """Raise UnauthenticatedError unless `is_owner`, which says that the client runs as the same user as the server."""
    if not is_owner:
        raise UnauthenticatedError(
            "without API keys this server answers only the user who started it, and not through a reverse proxy; "
            "start it with keys: true (--keys), and give each user a key"
        )


def check_exposure(*, needs_keys: bool) -> None:
    """Raise ConfigError for an API without keys behind Ray's HAProxy, which hides who the clients are."""
    if not needs_keys and is_behind_haproxy():
        raise ConfigError("behind HAProxy an API without keys cannot tell its own user from others; set keys: true in the api's args")
