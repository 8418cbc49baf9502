"""Time a block of a test, with and without the periods in which the machine stalled."""

import threading
import time
from itertools import pairwise

TICK_SECONDS, STALL_SECONDS = 0.02, 0.1


class Stopwatch:
    """`seconds` is for lower limits. `unstalled` is for upper ones: of a longer gap between two ticks it counts STALL_SECONDS."""

    def __enter__(self):
        self._ticks, self._stopped = [time.monotonic()], threading.Event()
        self._thread = threading.Thread(target=self._tick)
        self._thread.start()
        return self

    def __exit__(self, *error):
        self._stopped.set()
        self._thread.join()
        ticks = [*self._ticks, time.monotonic()]
        self.seconds = ticks[-1] - ticks[0]
        self.unstalled = sum(min(after - before, STALL_SECONDS) for before, after in pairwise(ticks))

    def _tick(self):
        while not self._stopped.wait(TICK_SECONDS):
            self._ticks.append(time.monotonic())
