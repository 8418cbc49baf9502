"""Decide whether a command sends its request to a server, or runs the model in this process."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress

import httpx2
import typer

from aiprod.cli.exits import err
from aiprod_client import connection
from aiprod_client.errors import AiprodClientError
from aiprod_client.transports import BlockingTransport
from aiprod_components.errors import InvalidRequestError
from aiprod_components.hub.repositories import CHECK_DOWNLOAD

PROBE_SECONDS = 5.0  # the timeout for checking whether a server is running


def choose_server(option: str | None) -> str | None:
    """Return the URL of the server to use, or None if no server is named and none runs on this machine.

    `option` is the value of --server. A server is used even if it says that it is not ready, because it still queues
    jobs, for example while it replaces a replica.
    Raises AiprodClientError if the server that --server or AIPROD_SERVER names cannot be reached.
    """
    named = option or os.environ.get("AIPROD_SERVER")
    server = named or connection.DEFAULT_SERVER
    try:
        response = _probe(server)
    except httpx2.TimeoutException:  # the connection was not refused, so assume a busy server
        err.say(f"the server at {server} has not answered in {PROBE_SECONDS:g} s; waiting for it")
        return server
    except httpx2.HTTPError as error:
        if not named:
            return None
        source = "--server" if option else "AIPROD_SERVER"
        problem = f"{server}, which {source} names, cannot be reached ({error})"
        way_out = "start it with `aiprod serve`, or use --local"
        raise AiprodClientError(f"{problem}; {way_out}", code="unreachable") from error
    return server if named or _may_be_aiprod(response) else None


def _probe(server: str) -> httpx2.Response:
    options = connection.http_options(server, api_key=None, timeout=PROBE_SECONDS)
    with httpx2.Client(**options, transport=BlockingTransport()) as http:
        return http.get("/readyz")


def _may_be_aiprod(response: httpx2.Response) -> bool:
    """Return whether the response to /readyz may come from AIPROD, rather than from another program on the default port.

    A 5xx status counts as AIPROD, because Serve's proxy sends it while the API is down.
    """
    with suppress(ValueError, TypeError):
        if "applications" in response.json():  # AIPROD's response lists its Serve applications
            return True
    return response.is_server_error


@contextmanager
def confirming_downloads() -> Iterator[None]:
    """Ask before the block downloads a large model to a machine without a GPU."""
    token = CHECK_DOWNLOAD.set(_confirm)
    try:
        yield
    finally:
        CHECK_DOWNLOAD.reset(token)


def _confirm(repository: str, size: int) -> None:
    from aiprod_components.local import best_device

    if best_device().type != "cpu":
        return
    problem = f"no server answers, and {repository} would run on this CPU after a download of {size / 1e9:.1f} GB"
    if not (sys.stdin.isatty() and typer.confirm(f"{problem}. Go on?", err=True)):
        way_out = "name a server with --server, or add --local to download it"
        raise InvalidRequestError(f"{problem}; {way_out}", field="model")
