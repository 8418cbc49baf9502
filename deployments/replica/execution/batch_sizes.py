"""How many requests of a kind take a sampler step together: as many as pay."""

import time
from collections import Counter, deque
from collections.abc import Hashable

GAIN = 1.1  # how many times the requests' steps a second a larger batch must bring
MAX_KINDS = 1000
SAMPLES = 4  # the last steps of a size, of which the shortest counts: others may have shared the processor or the card
AGAIN = 16  # steps, of which one tries the size that did not pay
LIMIT_SECONDS = 300.0  # for which a batch stays smaller: another stage on the card may have needed the memory for a moment


class StepTimes:
    """The seconds of the last steps of each kind; without the first, which also loads kernels or compiles them."""

    def __init__(self) -> None:
        self._steps: dict[Hashable, deque[float]] = {}

    def shortest(self, kind: Hashable) -> float:
        """Return how long a step of the kind takes; 0: it is not known yet."""
        return min(self._steps.get(kind, ()), default=0.0)

    def note(self, kind: Hashable, seconds: float) -> None:
        if len(self._steps) >= MAX_KINDS:
            self._steps.clear()
        if kind in self._steps:
            self._steps[kind].append(seconds)
        else:
            self._steps[kind] = deque(maxlen=SAMPLES)


class BatchSizes:
    """Learns from what steps take by the device's clock (`GPU.clock`).

    Small videos leave a GPU idle, and on a CPU spend their time between operations; large ones would only wait for each other.
    """

    def __init__(self, maximum: int = 1) -> None:
        self.most = maximum
        self._steps = StepTimes()  # by kind and size
        self._refusals = Counter[Hashable]()
        self._limits: dict[Hashable, tuple[int, float]] = {}  # the largest size, and until when

    def choose(self, kind: Hashable, waiting: int) -> int:
        """Return 1, 2, 4 …: the largest size that pays, or the next one while that is not known, and now and then again."""
        best, size = 1, 2
        limit, until = self._limits.get(kind, (self.most, 0.0))
        while size <= min(waiting, self.most, limit if time.monotonic() < until else self.most):
            alone, together = self._steps.shortest((kind, best)), self._steps.shortest((kind, size))
            if not alone:
                return best
            if not together:
                return size
            if size / together < GAIN * best / alone:
                self._refusals[kind] += 1
                return best if self._refusals[kind] % AGAIN else size
            best, size = size, 2 * size
        return best

    def note(self, kind: Hashable, size: int, seconds: float) -> None:
        if len(self._refusals) >= MAX_KINDS:
            self._refusals.clear()
        self._steps.note((kind, size), seconds)

    def limit(self, kind: Hashable, most: int) -> None:
        """Try no more of a kind for a while: the device has no memory for them."""
        self._limits[kind] = max(most, 1), time.monotonic() + LIMIT_SECONDS
