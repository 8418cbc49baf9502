"""Retry during startup while a database, a bucket or a model hub is unreachable, or a file is still being copied.

Serve itself tries a first start only three times, and then gives up for good.
"""

import math
import time
from collections.abc import Callable
from typing import TypeVar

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

FIRST_SECONDS = 1.0  # first pause; it doubles with every retry
MAX_SECONDS = 15.0
COPYING = (FileChangingError, LoraChangingError)
# errors that are retried; a missing bucket may be created meanwhile
PASSING = (DatabaseAwayError, HubAwayError, StoreRefusedError, StoreUnavailableError, *COPYING)

T = TypeVar("T")


def patiently(
    make: Callable[..., T], /, *arguments: object, patience: float = math.inf, passing: tuple[type[AiprodError], ...] = PASSING
) -> T:
    """Call a function until what it needs is there, or its pauses sum to `patience` seconds. Any other error ends the start."""
    seconds = FIRST_SECONDS
    while True:
        try:
            return make(*arguments)
        except passing as error:
            if patience <= 0:
                raise
            log.warning("the start waits, and tries again in %g s: %s", seconds, error.message)
            send_event(StartWaiting(error.message))
        time.sleep(seconds)
        patience -= seconds
        seconds = min(2 * seconds, MAX_SECONDS)
