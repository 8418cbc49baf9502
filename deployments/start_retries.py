"""Wait out a database, a bucket or a hub that is away, or a file that is being copied, while something starts.

Serve tries a first start three times, and then never again.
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

FIRST_SECONDS = 1.0  # doubled for every try
MAX_SECONDS = 15.0
COPYING = (FileChangingError, LoraChangingError)
PASSING = (DatabaseAwayError, HubAwayError, StoreRefusedError, StoreUnavailableError, *COPYING)  # a bucket may be created meanwhile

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
