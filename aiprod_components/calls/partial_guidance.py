"""Decide which sampler steps of a Wan model compute classifier-free guidance, reuse it, or go without."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

# How a step gets its guidance term: the difference between the conditional and the unconditional prediction.
StepGuidance = Literal["computed", "reused", "none"]
PASSES: dict[StepGuidance, int] = {"computed": 2, "reused": 1, "none": 1}
ALL_LEVELS = (0.0, 1.0)
LEVEL_ROUNDING = 2e-6  # tolerance: schedulers store noise levels in float32, and UniPC starts 1e-6 below 1


@dataclass(frozen=True)
class PartialGuidance:
    """Guidance that skips the unconditional pass in some steps.

    - `interval`: the noise levels at which guidance applies, both ends included.
    - `reuse_after`: the fraction of the steps after which the last computed difference is reused.
    - `passes`: the forward passes of each step. They only estimate the cost; the scheduler's noise levels decide.
    """

    interval: tuple[float, float] = ALL_LEVELS
    reuse_after: float = 1.0
    passes: tuple[int, ...] = ()

    def by_step(self, levels: Sequence[float], *, scales: tuple[float, float], high_steps: int) -> tuple[StepGuidance, ...]:
        """Return how each step is guided, given the noise level that it starts from.

        The first transformer runs the first `high_steps`. Each transformer has its own scale, and reuses only its own
        difference.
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
