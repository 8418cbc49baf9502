"""Predict how much GPU memory a call needs in addition to the weights.

The prediction is the highest peak that was measured for earlier calls of the same size. Peaks vary even at one size,
because a sampler step needs less memory if it is skipped or has no guidance.

For the first call of a size, the stage's own estimate is used. If the stage makes no estimate, the prediction falls
back on the stage's latest peak, at whatever size.
"""

from collections import defaultdict
from collections.abc import Hashable
from dataclasses import dataclass
from typing import Any

from aiprod_components.stages.base import SizedStage
from deployments.telemetry.logs import logger

log = logger(__name__)

SAFETY_FACTOR = 1.1  # safety factor for fragmentation in the allocator
MAX_SIZES = 1000  # the table of measurements is cleared when it has this many entries, so that it cannot grow forever


@dataclass(frozen=True)
class WorkKey:
    """Describes a piece of work, as the key under which its memory is measured."""

    stage_id: str  # the stage, as FAMILY.STAGE
    is_step: bool = False  # True for one sampler step; False for a whole call, or for the setup before its first step
    # The call's type and video shape. Calls of equal size need equal memory. None means that the work loads the stage.
    size: Hashable = None
    estimate: float | None = None  # the stage's own estimate in bytes, if it makes one

    @classmethod
    def of(cls, stage_id: str, stage: Any, call: Any, *, is_step: bool) -> "WorkKey":
        """Describe a call or one of its steps. Without a call, the work is loading."""
        if call is None:
            return cls(stage_id, is_step)
        estimate = stage.working_bytes(call) if isinstance(stage, SizedStage) else None
        return cls(stage_id, is_step, (type(call), getattr(call, "video", None)), estimate)


class WorkingMemory:
    """Records the peak bytes of past work, and predicts those of new work."""

    def __init__(self) -> None:
        self._measured: dict[WorkKey, int] = {}  # the highest peak so far, in bytes
        self._latest = defaultdict[str, dict[bool, int]](dict)  # the latest peak in bytes, as [stage_id][is_step]

    def note(self, work_key: WorkKey, nbytes: int) -> None:
        """Record `nbytes`, the peak memory of the work that `work_key` describes."""
        if len(self._measured) >= MAX_SIZES:
            self._measured.clear()
        if work_key.estimate is not None and nbytes > work_key.estimate and work_key not in self._measured:
            log.info("stage %s needed %.2f GB, and had estimated %.2f", work_key.stage_id, nbytes / 1e9, work_key.estimate / 1e9)
        self._measured[work_key] = max(nbytes, self._measured.get(work_key, 0))
        self._latest[work_key.stage_id][work_key.is_step] = nbytes

    def latest(self, stage_id: str) -> float:
        """Return the bytes that a stage needs for more work like its last."""
        return SAFETY_FACTOR * max(self._latest[stage_id].values(), default=0)

    def expect(self, work_key: WorkKey, *, spare: float) -> float:
        """Return the bytes that the work will need. A call of a new size without an estimate gets at least `spare` bytes."""
        if work_key.size is None:
            return self.latest(work_key.stage_id)
        if work_key in self._measured:
            return SAFETY_FACTOR * self._measured[work_key]
        return max(self.latest(work_key.stage_id), spare) if work_key.estimate is None else work_key.estimate
