"""Compute the exponential backoff after a failure: for a batch, for one of its lines, or for a host that serves its media."""

from collections.abc import Mapping

from aiprod_components.errors import HostUnavailableError
from deployments.jobs.batches import FailingHost, Obstacle

# First and longest pauses, in seconds. Each pause is twice the one before.
BATCH_PAUSE = 5.0
MAX_BATCH_PAUSE = 300.0
MEDIA_PAUSE = 15.0
MAX_MEDIA_PAUSE = 1800.0

HOST_DOWN_FAILURES = 3  # after this many failures in a row, the whole host counts as down, and not only the URL
MAX_HOSTS = 32  # failing hosts that a batch remembers


def batch_pause(failures: int) -> float:
    """Return the seconds for which a batch pauses after this many failures in a row."""
    return min(BATCH_PAUSE * _backoff_factor(failures), MAX_BATCH_PAUSE)


def media_pause(failures: int, error: HostUnavailableError) -> float:
    """Return the seconds until a URL or a host is tried again: the backoff, or the host's `Retry-After` if that is longer."""
    own = min(MEDIA_PAUSE * _backoff_factor(failures), MAX_MEDIA_PAUSE)
    return max(own, error.retry_after)


def add_failure(
    hosts: Mapping[str, FailingHost],
    error: HostUnavailableError,
    obstacle: Obstacle,
    *,
    now: float,
) -> dict[str, FailingHost]:
    """Return a batch's failing hosts, by name, with one more failure of `error.host`.

    `obstacle` describes the error for the client. Only the MAX_HOSTS hosts that failed last are kept.
    """
    others = dict(hosts)
    before = others.pop(error.host, None)
    failures = 1 if before is None else before["failures"] + 1
    is_paused = error.is_rate_limit or failures >= HOST_DOWN_FAILURES
    pause = media_pause(failures, error) if is_paused else 0.0
    failing = FailingHost(failures=failures, paused_until=now + pause, obstacle=obstacle)
    oldest_first = [*others.items(), (error.host, failing)]
    return dict(oldest_first[-MAX_HOSTS:])


def _backoff_factor(failures: int) -> int:
    return 2 ** min(failures - 1, 20)
