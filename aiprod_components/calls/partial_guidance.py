"""Decide in which sampler steps of a Wan model classifier-free guidance is computed, reused or turned off."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

# How a step gets its guidance term: the difference between the conditional and the unconditional prediction.
StepGuidance = Literal["computed", "reused", "none"]
PASSES: dict[StepGuidance, int] = {"computed": 2, "reused": 1, "none": 1}  # forward passes in such a step
ALL_NOISE_LEVELS = (0.0, 1.0)  # the interval that contains every noise level
LEVEL_ROUNDING = 2e-6  # tolerance: schedulers store noise levels in float32, and UniPC starts 1e-6 below 1


@dataclass(frozen=True)
class PartialGuidance:
    """Guidance that skips the unconditional pass in some steps.

    - `interval`: the noise levels at which guidance applies, both ends included.
    - `reuse_after`: the fraction of the steps after which the guidance term is reused. With 0.6, the last 40% of the
      steps reuse the last computed term.
    - `passes`: the expected number of forward passes in each step, used only to estimate the cost. At run time,
      `by_step` decides from the scheduler's noise levels.
    """

    interval: tuple[float, float] = ALL_NOISE_LEVELS
    reuse_after: float = 1.0
    passes: tuple[int, ...] = ()

    def by_step(self, levels: Sequence[float], *, scales: tuple[float, float], high_steps: int) -> tuple[StepGuidance, ...]:
        """Return how each step is guided. `levels` has the noise level at the start of each step.

        Wan 2.2 A14B has two transformers. The one for high noise runs the first `high_steps` steps, and the one for low
        noise runs the rest. `scales` has their guidance scales, in this order.
        A transformer reuses only a guidance term that it has computed itself.
        """
        low, high = self.interval
        first_reused = int(len(levels) * self.reuse_after)
        steps: list[StepGuidance] = []
        for step, level in enumerate(levels):
            is_inside = low - LEVEL_ROUNDING <= level <= high + LEVEL_ROUNDING
            is_transformers_first_step = step in (0, high_steps)
            has_term_to_reuse = not is_transformers_first_step and steps[-1] != "none"
            scale = scales[0] if step < high_steps else scales[1]
            if not is_inside or scale <= 1:
                steps.append("none")
            elif has_term_to_reuse and step >= first_reused:
                steps.append("reused")
            else:
                steps.append("computed")
        return tuple(steps)
