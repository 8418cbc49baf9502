"""Notice when the database's clock jumps ahead, so that a wrong reading does not delete data as expired."""

import time
from collections.abc import Callable

from deployments.telemetry.logs import logger

log = logger(__name__)

MAX_STEP_SECONDS = 600.0  # a smaller step is believed at once
DOUBT_SECONDS = 3600.0  # a larger one is believed when the clock has stayed there so long


class ClockWatch:
    """Compares the database's clock with this process's monotonic one. It believes the first reading."""

    def __init__(self, read_clock: Callable[[], float], *, read_monotonic: Callable[[], float] = time.monotonic) -> None:
        self._read_clock = read_clock
        self._read_monotonic = read_monotonic
        self._offset: float | None = None  # of the believed time from the monotonic one
        self._agreed_at = 0.0  # when the clock last agreed with it

    def is_ahead(self) -> bool:
        """Return whether the clock has jumped ahead, and is not believed yet. Call it regularly."""
        now = self._read_monotonic()
        offset = self._read_clock() - now
        step = 0.0 if self._offset is None else offset - self._offset
        if abs(step) <= MAX_STEP_SECONDS or now - self._agreed_at >= DOUBT_SECONDS:
            self._offset = offset
            self._agreed_at = now
            return False
        if step > 0:
            log.warning("the job database's clock has jumped %.0f s ahead; expired data stays for up to an hour", step)
        return step > 0
