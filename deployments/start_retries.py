"""Retry during startup while a database, a bucket or a model hub is unreachable, or a file is still being copied.

Ray Serve's own retries are not enough: it tries a new deployment's start only three times, and then gives up for good.
"""

import math
import time
from collections.abc import Callable

from aiprod_components.errors import (
    AiprodError,
    DatabaseAwayError,
    FileChangingError,
    HubAwayError,
    LoraChangingError,
    StoreRefusedError,
    StoreUnavailableError,
)
from deployments.server_events import StartWaiting, send_event
from deployments.telemetry.logs import logger

log = logger(__name__)

FIRST_PAUSE_SECONDS = 1.0  # first pause; it doubles with every retry
MAX_PAUSE_SECONDS = 15.0  # the longest pause
STILL_COPYING_ERRORS = (FileChangingError, LoraChangingError)  # errors that mean that a file is still being written
# The errors that are retried. StoreRefusedError is among them because a missing bucket may still be created.
TRANSIENT_ERRORS = (DatabaseAwayError, HubAwayError, StoreRefusedError, StoreUnavailableError, *STILL_COPYING_ERRORS)


def call_with_retries[T](
    make: Callable[..., T], /, *arguments: object, timeout: float = math.inf, retry_on: tuple[type[AiprodError], ...] = TRANSIENT_ERRORS
) -> T:
    """Return `make(*arguments)`, retrying with backoff after errors of the types `retry_on`.

    Retrying stops once the pauses add up to `timeout` seconds, and the last error is then raised. The time spent in
    `make` does not count. An error of any other type is raised at once.
    """
    pause_seconds = FIRST_PAUSE_SECONDS
    while True:
        try:
            return make(*arguments)
        except retry_on as error:
            if timeout <= 0:
                raise
            log.warning("the start waits, and tries again in %g s: %s", pause_seconds, error.message)
            send_event(StartWaiting(error.message))
        time.sleep(pause_seconds)
        timeout -= pause_seconds  # what is left of the timeout
        pause_seconds = min(2 * pause_seconds, MAX_PAUSE_SECONDS)
