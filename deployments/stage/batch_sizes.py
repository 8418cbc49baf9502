"""How many requests of a kind take a sampler step together: as many as pay."""

import time
from collections.abc import Hashable

GAIN = 1.1  # how many times the requests' steps a second a larger batch must bring
MOST_KINDS = 1000
LIMIT_SECONDS = 300.0  # for which a batch stays smaller: another stage on the card may have needed the memory for a moment


class BatchSizes:
    """Learns from the seconds of steps. Small videos leave a GPU idle, and together fill it; large ones would only wait for each other."""

    def __init__(self, most: int = 1) -> None:
        self.most = most
        # The shortest step of a kind, by the batch's size. 0: only the first was taken, which also loads kernels or compiles them.
        self._seconds: dict[tuple[Hashable, int], float] = {}
        self._limits: dict[Hashable, tuple[int, float]] = {}  # the largest size, and until when

    def choose(self, kind: Hashable, waiting: int) -> int:
        """Return 1, 2, 4 …: the largest size that pays, or the next one while it is not known whether it does."""
        best, size = 1, 2
        limit, until = self._limits.get(kind, (self.most, 0.0))
        while size <= min(waiting, self.most, limit if time.monotonic() < until else self.most):
            alone, together = self._seconds.get((kind, best)), self._seconds.get((kind, size))
            if not alone:
                return best
            if not together:
                return size
            if size / together < GAIN * best / alone:
                return best
            best, size = size, 2 * size
        return best

    def seconds(self, kind: Hashable) -> float:
        """Return how long a request of the kind takes for a step alone; 0: it is not known yet."""
        return self._seconds.get((kind, 1), 0.0)

    def note(self, kind: Hashable, size: int, seconds: float) -> None:
        if len(self._seconds) >= MOST_KINDS:
            self._seconds.clear()
        known = self._seconds.get((kind, size))
        self._seconds[kind, size] = 0.0 if known is None else min(seconds, known or seconds)

    def limit(self, kind: Hashable, most: int) -> None:
        """Try no more of a kind for a while: the device has no memory for them."""
        self._limits[kind] = max(most, 1), time.monotonic() + LIMIT_SECONDS
