"""noise levels, an interval and a share of the steps -> how each step of Wan is guided"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

# Where a step gets the difference between the predictions with the prompt and the negative prompt.
StepGuidance = Literal["computed", "reused", "none"]
PASSES: dict[StepGuidance, int] = {"computed": 2, "reused": 1, "none": 1}
ALL_LEVELS = (0.0, 1.0)
LEVEL_ROUNDING = 2e-6  # schedulers hold levels in float32, and UniPC begins 1e-6 below 1


@dataclass(frozen=True)
class PartialGuidance:
    """Guidance that saves its second pass in some steps.

    interval     the noise levels at which guidance applies, both ends included
    reuse_after  the share of all steps after which the last computed difference is used again
    passes       those of each step; they only price the call, since the scheduler's levels decide
    """

    interval: tuple[float, float] = ALL_LEVELS
    reuse_after: float = 1.0
    passes: tuple[int, ...] = ()

    def by_step(self, levels: Sequence[float], *, scales: tuple[float, float], high_steps: int) -> tuple[StepGuidance, ...]:
        """Return how the step from each level is guided.

        The first transformer takes `high_steps`. Each has its own scale, and reuses only its own difference.
        """
        low, high = self.interval
        first_reused = int(len(levels) * self.reuse_after)
        steps: list[StepGuidance] = []
        for step, level in enumerate(levels):
            is_inside = low - LEVEL_ROUNDING <= level <= high + LEVEL_ROUNDING
            has_difference = step not in (0, high_steps) and steps[-1] != "none"
            if not is_inside or scales[step >= high_steps] <= 1:
                steps.append("none")
            elif has_difference and step >= first_reused:
                steps.append("reused")
            else:
                steps.append("computed")
        return tuple(steps)
