"""Compute how long work on a batch pauses after a failure, with exponential backoff.

A batch is a file with one request per line. A pause applies to the whole batch, to one line whose media URL has failed,
or to all URLs of a failing host.
"""

from collections.abc import Mapping

from aiprod_components.errors import HostUnavailableError
from deployments.jobs.batches import FailingHost, Obstacle

# The first and the longest pause, in seconds. Each pause is twice as long as the one before.
BATCH_PAUSE = 5.0  # for a whole batch
MAX_BATCH_PAUSE = 300.0
MEDIA_PAUSE = 15.0  # for a media URL, or for its host
MAX_MEDIA_PAUSE = 1800.0

HOST_DOWN_FAILURES = 3  # after this many failures in a row, the whole host counts as down, and not only the URL
MAX_HOSTS = 32  # max number of failing hosts that a batch remembers


def batch_pause(failures: int) -> float:
    """Return the seconds for which a batch pauses after this many failures in a row."""
    return min(BATCH_PAUSE * _backoff_factor(failures), MAX_BATCH_PAUSE)


def media_pause(failures: int, error: HostUnavailableError) -> float:
    """Return the seconds until a URL or a host is tried again: the backoff, or the host's `Retry-After` if that is longer."""
    backoff = min(MEDIA_PAUSE * _backoff_factor(failures), MAX_MEDIA_PAUSE)
    return max(backoff, error.retry_after)


def add_failure(
    hosts: Mapping[str, FailingHost],
    error: HostUnavailableError,
    obstacle: Obstacle,
    *,
    now: float,
) -> dict[str, FailingHost]:
    """Count one more failure of `error.host`, and return an updated copy of `hosts`, a batch's failing hosts by name.

    `obstacle` is the same error in the form that clients see. Only the MAX_HOSTS hosts that failed most recently are kept.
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
