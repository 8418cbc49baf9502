"""Open a cloud storage bucket (S3, GCS or Azure) with the library obstore, with timeouts and retry limits."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

import obstore
from obstore.store import ObjectStore, from_url

# For each kind of bucket: (the prefix of its environment variables, the name of obstore's option for the server's URL).
PROVIDERS = {"s3": ("AWS_", "endpoint"), "gcs": ("GOOGLE_", "base_url"), "azure": ("AZURE_", "endpoint")}
S3_ADDRESS = "AWS_ENDPOINT_URL_S3"  # obstore lets this variable override the `endpoint` option

# obstore's HTTP client options. An environment variable may set each of them: AWS_ALLOW_HTTP sets `allow_http` for S3.
CLIENT_OPTIONS = (
    "allow_http",
    "allow_invalid_certificates",
    "connect_timeout",
    "default_content_type",
    "http1_only",
    "http2_keep_alive_interval",
    "http2_keep_alive_timeout",
    "http2_keep_alive_while_idle",
    "http2_only",
    "pool_idle_timeout",
    "pool_max_idle_per_host",
    "proxy_ca_certificate",
    "proxy_excludes",
    "proxy_url",
    "randomize_addresses",
    "read_timeout",
    "root_certificate",
    "timeout",
    "user_agent",
)


@dataclass(frozen=True)
class Timeouts:
    """Limits how long an operation on a bucket may wait."""

    silent_seconds: int  # a try fails if no data arrives for this long
    retry_seconds: int  # failed tries are repeated only until this long after the first try began


SHORT_TIMEOUTS = Timeouts(silent_seconds=10, retry_seconds=1)  # for clients and dispatchers: a hung bucket fails within 12 s
LONG_TIMEOUTS = Timeouts(silent_seconds=30, retry_seconds=60)  # for storing results, which would otherwise have to be computed again
# The next three settings make work resume soon after a network outage.
# Idle connections are dropped after this time. On an old connection, TCP waits longer and longer before it retransmits.
# A new connection recovers sooner, because a try to connect is given up after 5 s and then repeated.
IDLE_SECONDS = 5
# Retry often, with short pauses. By default, obstore's pauses grow to 15 s.
MAX_RETRIES = 200
BACKOFF = {"init_backoff": timedelta(seconds=0.1), "max_backoff": timedelta(seconds=0.5), "base": 2}


def open_bucket(url: str, *, timeouts: Timeouts, endpoint: str | None = None) -> ObjectStore:
    """Open s3://…, gs://… or az://…, at its usual address or another `endpoint`."""
    if (kind := obstore.parse_scheme(url)) not in PROVIDERS:  # such as obstore's in-memory store
        return from_url(url)
    prefix, address_option = PROVIDERS[kind]
    options: dict[str, Any] = {
        "read_timeout": f"{timeouts.silent_seconds}s",
        "pool_idle_timeout": f"{IDLE_SECONDS}s",
        **_client_options(prefix),
    }
    retries: Any = {"retry_timeout": timedelta(seconds=timeouts.retry_seconds), "max_retries": MAX_RETRIES, "backoff": BACKOFF}
    # Not every store has S3's bulk deletion, and its refusals come inside a response with status 200.
    config = {"disable_bulk_delete": True} if kind == "s3" else {}
    if endpoint is None:
        return from_url(url, client_options=options, retry_config=retries, **config)  # type: ignore[call-overload]
    with _unset(S3_ADDRESS):
        return from_url(url, client_options=options, retry_config=retries, **{address_option: endpoint})  # type: ignore[call-overload]


@contextmanager
def _unset(variable: str) -> Iterator[None]:
    """Take a variable out of the environment for a moment. For the start of a process, when no other thread needs it."""
    value = os.environ.pop(variable, None)
    try:
        yield
    finally:
        if value is not None:
            os.environ[variable] = value


def _client_options(prefix: str) -> dict[str, str]:
    """Return the client options of the environment, which obstore leaves out as soon as it is given one."""
    values = {name: os.environ.get(prefix + name.upper()) for name in CLIENT_OPTIONS}
    return {name: value for name, value in values.items() if value is not None}
