"""Give every HTTP request of huggingface_hub a timeout. The library itself sets one only for file downloads."""

import copy
import math
import time
from collections.abc import Mapping
from threading import Lock
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from httpx2 import Request

WRITE_SECONDS = 120.0  # timeout for uploads: the Hub checks all files of a commit before it responds
MAX_SECONDS = 86_400.0  # caps the huge timeouts that users set to mean "none"; above 24 days, a socket's timeout overflows
SKIP_HUB_SECONDS = 60.0  # after a timeout, only the cache is used for this long

_installing = Lock()  # held while `install_timeouts` changes the HTTP client
_timed_out_at: dict[str, float] = {}  # time of the last timeout, by the Hub's URL


def install_timeouts() -> None:
    """Add the timeouts to huggingface_hub's HTTP client, which may be one that the user's program has set."""
    from huggingface_hub import get_session, set_client_factory

    with _installing:
        client = get_session()
        if _add_timeouts not in client.event_hooks["request"]:
            client.event_hooks["request"].append(_add_timeouts)
            # The library builds a new client after a refused connection and after a fork. Make each new client a copy
            # of this client, so that it has the hook too.
            template = copy.copy(client)
            set_client_factory(lambda: copy.copy(template))


def _add_timeouts(request: "Request") -> None:
    """Fill in the timeouts that a request lacks. A timeout limits the time without traffic, not the whole transfer."""
    from huggingface_hub import constants

    if request.method in ("GET", "HEAD"):
        seconds = constants.HF_HUB_ETAG_TIMEOUT  # the library's setting for requests of metadata
    else:
        seconds = max(constants.HF_HUB_DOWNLOAD_TIMEOUT, WRITE_SECONDS)
    given = request.extensions.get("timeout", {})
    limits = {phase: min(given.get(phase) or seconds, MAX_SECONDS) for phase in ("connect", "read", "write")}
    request.extensions = {"trace": _record_timeouts, **request.extensions, "timeout": given | limits}


def _record_timeouts(event: str, info: Mapping[str, Any]) -> None:
    """Record when a request times out, and forget that at the next response.

    This trace hook is needed because huggingface_hub hides a timeout when it can fall back on its cache.
    """
    from huggingface_hub import constants

    if type(info.get("exception")).__name__.endswith("Timeout"):
        _timed_out_at[constants.ENDPOINT] = time.monotonic()
    elif event.endswith("receive_response_headers.complete"):
        _timed_out_at.pop(constants.ENDPOINT, None)


def has_timed_out_recently() -> bool:
    """Return whether the Hub has timed out within `SKIP_HUB_SECONDS`. Callers then skip it, instead of waiting again
    for each model.
    """
    from huggingface_hub import constants

    return time.monotonic() - _timed_out_at.get(constants.ENDPOINT, -math.inf) < SKIP_HUB_SECONDS
