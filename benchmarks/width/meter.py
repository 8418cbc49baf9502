"""Measure the CPU time of pairs of calls in turns, in this process and in those that it has started. Linux only."""

import ctypes
import math
import resource
import statistics
import time
from collections.abc import Iterator, Set
from contextlib import suppress
from dataclasses import dataclass
from typing import TypedDict

import psutil

from benchmarks.width.features import COMMAND, Call, Pairs

FIXED_SECONDS = 0.01  # of our call, which the ratio leaves out
FIXED_COMMAND_SECONDS = 0.5
SAMPLE_SECONDS = 0.1  # a quick call is repeated until it has taken about this much CPU time
MAX_REPEATS = 20
IDLE_SECONDS = 4.0
_LIBC = ctypes.CDLL(None)


class Figures(TypedDict):
    """The medians of a pair's rounds."""

    seconds: float
    bare_seconds: float
    ratio: float


@dataclass(frozen=True)
class Meter:
    """Counts this process and its descendants, except the trees of `others`. `idle` is their CPU time in a second without work."""

    others: Set[int] = frozenset()
    idle: float = 0.0

    def calibrated(self) -> "Meter":
        return Meter(self.others, self.measure(lambda: time.sleep(IDLE_SECONDS))[0] / IDLE_SECONDS)

    def measure(self, call: Call, repeats: int = 1) -> tuple[float, object]:
        """Return the CPU seconds of one call, and its last result."""
        before = self._in_descendants()
        began = time.perf_counter()
        own = _in_this_process()
        results = [call() for _ in range(repeats)]
        own = _in_this_process() - own
        idle = self.idle * (time.perf_counter() - began)
        return (own + self._in_descendants() - before - idle) / repeats, results[-1]

    def _in_descendants(self) -> float:
        seconds = 0.0
        for process in self._descendants():
            with suppress(psutil.Error, OSError):
                clock = ctypes.c_int()  # exact, where psutil counts hundredths of a second
                if _LIBC.clock_getcpuclockid(process.pid, ctypes.byref(clock)) == 0:
                    seconds += time.clock_gettime(clock.value) + sum(process.cpu_times()[2:4])  # with its children that have ended
        return seconds

    def _descendants(self) -> Iterator[psutil.Process]:
        for child in psutil.Process().children():
            if child.pid not in self.others:
                with suppress(psutil.Error):
                    yield from (child, *child.children(recursive=True))


def _in_this_process() -> float:
    return time.process_time() + sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])


def compare(pairs: Pairs, *, ours: Meter, bare: Meter, rounds: int) -> dict[str, Figures]:
    """Return the figures of each interface. A bare call that several share runs once in each round.

    Raises RuntimeError if the two calls of a pair differ in their results.
    """
    meters = {call: meter for pair in pairs.values() for call, meter in ((pair.ours, ours), (pair.bare, bare))}
    first = {call: meter.measure(call) for call, meter in meters.items()}  # also warms each call up
    for interface, pair in pairs.items():
        if (made := first[pair.ours][1]) != (expected := first[pair.bare][1]):
            raise RuntimeError(f"{interface} gave {made!r}, and the bare call {expected!r}; they must do the same work")
    repeats = {call: math.ceil(SAMPLE_SECONDS / max(seconds, SAMPLE_SECONDS / MAX_REPEATS)) for call, (seconds, _) in first.items()}
    # Where all calls are slow, warming up matters little, and the first round counts.
    samples = [{call: seconds for call, (seconds, _) in first.items()}] if rounds > 2 and max(repeats.values()) == 1 else []
    samples += [{call: meter.measure(call, repeats[call])[0] for call, meter in meters.items()} for _ in range(rounds - len(samples))]

    def figures(interface: str, our_call: Call, bare_call: Call) -> Figures:
        fixed = FIXED_COMMAND_SECONDS if interface == COMMAND else FIXED_SECONDS
        return Figures(
            seconds=round(statistics.median(each[our_call] for each in samples), 5),
            bare_seconds=round(statistics.median(each[bare_call] for each in samples), 5),
            ratio=round(statistics.median(max(each[our_call] - fixed, 0.0) / each[bare_call] for each in samples), 2),
        )

    return {interface: figures(interface, pair.ours, pair.bare) for interface, pair in pairs.items()}
