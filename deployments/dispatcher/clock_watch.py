"""Notice when the database's clock jumps ahead, so that a wrong reading does not delete data or end batches as expired.

Each reading is stored in the table `clock_readings`, so a dispatcher that starts does not have to believe its first one.
To such a dispatcher, a long stop of the server looks like a jump.
"""

import threading
import time
from collections.abc import Callable
from contextlib import suppress

from sqlalchemy import func, select

from aiprod_components.errors import StorageFullError
from deployments.jobs.db.database import Database, Upsert
from deployments.jobs.tables import clock_readings
from deployments.telemetry.logs import logger

log = logger(__name__)

MAX_STEP_SECONDS = 600.0  # a smaller step is believed at once
DOUBT_SECONDS = 3600.0  # a larger one is believed when the clock has stayed there so long

# `believed_at` is the last reading that was believed, and `doubted_at` the first one since then that was ahead.
LAST_READINGS = select(clock_readings.c.believed_at, clock_readings.c.doubted_at)
BELIEVE = Upsert(clock_readings, lambda new: {"believed_at": new.believed_at, "doubted_at": None}, id=1)
DOUBT = Upsert(clock_readings, lambda new: {"doubted_at": func.coalesce(clock_readings.c.doubted_at, new.doubted_at)}, id=1)


class ClockWatch:
    """Compares the database's clock with this process's monotonic one, for any number of threads."""

    def __init__(
        self, database: Database, read_clock: Callable[[], float], *, read_monotonic: Callable[[], float] = time.monotonic
    ) -> None:
        self._database = database
        self._read_clock = read_clock
        self._read_monotonic = read_monotonic
        self._lock = threading.Lock()
        self._offset: float | None = None  # of the believed time from the monotonic one
        self._agreed_at = 0.0  # when the clock last agreed with it
        self._has_warned = False  # of the present jump

    def is_ahead(self) -> bool:
        """Return whether the clock has jumped ahead, and is not believed yet. Call it regularly."""
        with self._lock:
            now = self._read_monotonic()
            clock = self._read_clock()
            if self._offset is None:
                believed, doubted_seconds = self._recall(clock)
                self._offset = believed - now
                self._agreed_at = now - doubted_seconds
            step = clock - now - self._offset
            if abs(step) <= MAX_STEP_SECONDS or now - self._agreed_at >= DOUBT_SECONDS:
                self._offset = clock - now
                self._agreed_at = now
                self._has_warned = False
                self._store(BELIEVE, believed_at=clock)
                return False
            if step < 0:
                return False
            self._store(DOUBT, believed_at=clock - step, doubted_at=clock)
            if not self._has_warned:
                log.warning("the database's clock has jumped %.0f s ahead, or the server was stopped; nothing expires for an hour", step)
            self._has_warned = True
            return True

    def _recall(self, clock: float) -> tuple[float, float]:
        """Return the last reading that any dispatcher has believed, and for how many seconds the clock has been doubted since."""
        with self._database.read() as connection:
            believed_at, doubted_at = connection.execute(LAST_READINGS).one_or_none() or (clock, None)
        return believed_at, 0.0 if doubted_at is None else max(clock - doubted_at, 0.0)

    def _store(self, upsert: Upsert, **readings: float) -> None:
        with suppress(StorageFullError), self._database.write(durable=False) as connection:  # a full disk needs the sweep
            upsert(connection, readings)
