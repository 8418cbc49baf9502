"""a call -> the bytes that it will need on the device beside the weights

A call needs the most that a call of its size has needed: cached and unguided steps take less than the others.
Before there was one, its stage estimates that.
"""

from collections import defaultdict
from collections.abc import Hashable
from dataclasses import dataclass
from typing import Any

from aiprod_components.stages.base import SizedStage
from deployments.telemetry.logs import logger

log = logger(__name__)

MARGIN = 1.1  # for the gaps between the allocator's blocks
MAX_SIZES = 1000


@dataclass(frozen=True)
class Need:
    """Some work of a stage. Work of the same `size` needs equally much. `estimate` is None where the stage makes none."""

    place: str
    is_step: bool = False
    size: Hashable = None
    estimate: float | None = None

    @classmethod
    def of(cls, place: str, stage: Any, call: Any, *, is_step: bool) -> "Need":
        """Describe a call or one of its steps. Without a call, the work is loading."""
        if call is None:
            return cls(place, is_step)
        estimate = stage.working_bytes(call) if isinstance(stage, SizedStage) else None
        return cls(place, is_step, (type(call), getattr(call, "video", None)), estimate)


class WorkingMemory:
    """Remembers what work has needed."""

    def __init__(self) -> None:
        self._measured: dict[Need, int] = {}
        self._latest = defaultdict[str, dict[bool, int]](dict)  # of each place: its last step, and its last other work

    def note(self, need: Need, nbytes: int) -> None:
        if len(self._measured) >= MAX_SIZES:
            self._measured.clear()
        if need.estimate is not None and nbytes > need.estimate and need not in self._measured:
            log.info("stage %s needed %.2f GB, and had estimated %.2f", need.place, nbytes / 1e9, need.estimate / 1e9)
        self._measured[need] = max(nbytes, self._measured.get(need, 0))
        self._latest[need.place][need.is_step] = nbytes

    def latest(self, place: str) -> float:
        """Return what a stage needs to go on with work like its last."""
        return MARGIN * max(self._latest[place].values(), default=0)

    def expect(self, need: Need, *, spare: float) -> float:
        """Return what work will need. A new call without an estimate gets at least `spare`."""
        if need.size is None:
            return self.latest(need.place)
        if need in self._measured:
            return MARGIN * self._measured[need]
        return max(self.latest(need.place), spare) if need.estimate is None else need.estimate
