"""the calls in a replica -> those that may go on: the calls of batches only while there is no other"""

import time
from collections.abc import Sequence
from typing import Protocol, TypeVar

# That batches wait after another job's call in a process with several stages. The job's next call is on its way, and would find the thread
# in a whole call of a batch, or its weights moved away.
LINGER_SECONDS = 0.25


class Waiting(Protocol):
    """A call for the stage at `place`. That of a batch's job `yields`."""

    place: str
    yields: bool


W = TypeVar("W", bound=Waiting)


class Yielding:
    """Knows when the thread last worked for a job that does not yield."""

    def __init__(self) -> None:
        self._places = set[str]()
        self._had_others, self._free_at = False, 0.0

    def choose(self, calls: Sequence[W]) -> list[W]:
        self._places.update(call.place for call in calls)
        others = [call for call in calls if not call.yields]
        if self._had_others and len(self._places) > 1:
            self._free_at = time.monotonic() + LINGER_SECONDS
        self._had_others = bool(others)
        return others or (list(calls) if time.monotonic() >= self._free_at else [])
