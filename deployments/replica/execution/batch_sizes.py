"""Choose how many requests to batch into one sampler step, by measuring which batch size raises throughput.

Steps are timed separately for each `kind`: a hashable key that is equal for steps that should take equally long.
"""

import time
from collections import Counter, deque
from collections.abc import Hashable

MIN_GAIN = 1.1  # a larger batch must raise throughput by at least this factor
MAX_KINDS = 1000  # the recorded timings are cleared when there are this many kinds, to bound their memory
# How many of the latest steps are remembered for each kind and batch size. Only the fastest counts, since the slower
# steps may have shared the CPU or GPU with other work.
TIMED_STEPS_PER_SIZE = 4
RETRY_INTERVAL_STEPS = 16  # a batch size that did not raise throughput is tried again once in this many steps
# After a batch runs out of memory, the batch size is limited for this long. The limit expires because another stage
# on the GPU may have needed the memory only briefly.
OOM_LIMIT_SECONDS = 300.0


class StepTimes:
    """Records the durations of the latest steps of each kind.

    The first step of each kind is not recorded, since that step also loads or compiles kernels.
    """

    def __init__(self) -> None:
        self._steps: dict[Hashable, deque[float]] = {}

    def shortest(self, kind: Hashable) -> float:
        """Return the fastest recorded step of this kind in seconds, or 0 if none is known yet."""
        return min(self._steps.get(kind, ()), default=0.0)

    def note(self, kind: Hashable, seconds: float) -> None:
        if len(self._steps) >= MAX_KINDS:
            self._steps.clear()
        if kind in self._steps:
            self._steps[kind].append(seconds)
        else:  # the first step of this kind: start an empty record
            self._steps[kind] = deque(maxlen=TIMED_STEPS_PER_SIZE)


class BatchSizes:
    """Learns the best batch size from step durations, measured by the device's clock (`Gpu.clock`).

    Small videos gain from batching: they underuse a GPU, and on a CPU are dominated by overhead. Large videos gain
    nothing, and only delay each other.
    """

    def __init__(self, max_size: int = 1) -> None:
        self.max_size = max_size
        self._steps = StepTimes()  # its keys are pairs of (kind, batch size)
        self._rejections = Counter[Hashable]()  # by kind: how often a larger batch was rejected for lack of gain
        self._limits: dict[Hashable, tuple[int, float]] = {}  # by kind: the max size, and when that limit expires

    def choose(self, kind: Hashable, waiting: int) -> int:
        """Return the batch size for `waiting` requests: the largest power of two that raises throughput.

        The next larger size is tried while it has no timing yet, and again once in RETRY_INTERVAL_STEPS steps.
        """
        best = 1
        size = 2  # the next larger size to consider
        limit, until = self._limits.get(kind, (self.max_size, 0.0))
        if time.monotonic() >= until:  # the memory limit has expired
            limit = self.max_size
        while size <= min(waiting, self.max_size, limit):
            # The seconds of a step at the best size so far, and at the next larger size; 0: not timed yet.
            best_seconds = self._steps.shortest((kind, best))
            larger_seconds = self._steps.shortest((kind, size))
            if not best_seconds:
                return best
            if not larger_seconds:
                return size
            if size / larger_seconds < MIN_GAIN * best / best_seconds:
                self._rejections[kind] += 1
                return best if self._rejections[kind] % RETRY_INTERVAL_STEPS else size
            best = size
            size = 2 * size
        return best

    def note(self, kind: Hashable, size: int, seconds: float) -> None:
        if len(self._rejections) >= MAX_KINDS:
            self._rejections.clear()
        self._steps.note((kind, size), seconds)

    def limit(self, kind: Hashable, max_size: int) -> None:
        """Limit the batch size of a kind for OOM_LIMIT_SECONDS, after a larger batch ran out of memory."""
        self._limits[kind] = max(max_size, 1), time.monotonic() + OOM_LIMIT_SECONDS
