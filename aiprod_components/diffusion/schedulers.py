"""Compute the noise levels (sigmas) of all steps, which fall from 1 to 0.

A schedule's "shift" is added to the log-odds of each sigma. A larger shift puts more of the steps at high noise.
"""

import itertools
import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol, runtime_checkable

import numpy as np

from aiprod_components.errors import InvalidRequestError


@runtime_checkable
class Scheduler(Protocol):
    """Returns num_inference_steps + 1 sigmas, from exactly 1 to exactly 0. Some schedulers ignore `shift`."""

    def __call__(self, num_inference_steps: int, *, shift: float) -> tuple[float, ...]: ...


@dataclass(frozen=True)
class TokenShift:
    """Gives the schedule's shift as a linear function of the number of tokens, since more tokens need more steps at high noise.

    The line runs through (`few_tokens`, `few_shift`) and (`many_tokens`, `many_shift`).
    See Esser et al. 2024, section 5.3.2. The line through two points follows LTX-Video (HaCohen et al. 2024).
    """

    few_tokens: int
    few_shift: float
    many_tokens: int
    many_shift: float

    def at(self, num_tokens: int) -> float:
        slope = (self.many_shift - self.few_shift) / (self.many_tokens - self.few_tokens)
        return self.few_shift + slope * (num_tokens - self.few_tokens)


def shifted_flow(num_inference_steps: int, *, shift: float) -> tuple[float, ...]:
    """Return evenly spaced times t, from 1 downwards, with `shift` added to their log-odds. The last sigma is 0.

    As a formula, sigma = 1 / (1 + (1/t - 1) e^-shift).
    """
    times = [1 - step / num_inference_steps for step in range(num_inference_steps)]
    return (*(1 / (1 + (1 / t - 1) * math.exp(-shift)) for t in times), 0.0)


def stretched_flow(num_inference_steps: int, *, shift: float, last: float = 0.1) -> tuple[float, ...]:
    """Stretch the sigmas of `shifted_flow`, so that the last sigma before 0 equals `last` (LTX-Video, HaCohen et al. 2024).

    This is computed in float32 and in the same order as in diffusers, so that the results are equal bit for bit. At
    the large shifts of very large videos, float32 rounds the sigmas to 1, and stretching would divide by zero.
    In that case, an equivalent formula in float64 is used.
    """
    if num_inference_steps == 1:
        return (1.0, 0.0)  # nothing to stretch
    times = np.linspace(1.0, 1 / num_inference_steps, num_inference_steps)
    with np.errstate(all="ignore"):
        one_minus_sigma = 1 - math.exp(shift) / (math.exp(shift) + (1 / times.astype(np.float32) - 1) ** 1.0)
    if not np.all(np.diff(one_minus_sigma) > 0):
        odds = 1 / times - 1
        one_minus_sigma = odds / (1 + odds * math.exp(-shift))
    stretched = 1 - one_minus_sigma / (one_minus_sigma[-1] / (1 - last))
    return (*(float(sigma) for sigma in stretched), 0.0)


def linear_quadratic(num_inference_steps: int, *, shift: float = 0.0, threshold_noise: float = 0.025) -> tuple[float, ...]:
    """Fall linearly by `threshold_noise` (below 0.5) in the first half of the steps, then quadratically to 0 (Polyak et al. 2024).

    The parabola starts with the slope of the line.
    """
    linear_steps = num_inference_steps // 2
    quadratic_steps = num_inference_steps - linear_steps
    slope = threshold_noise / max(linear_steps, 1)
    bend = (1 - threshold_noise - slope * quadratic_steps) / quadratic_steps**2
    line = [1 - slope * step for step in range(linear_steps + 1)]
    parabola = [line[-1] - (slope + bend * step) * step for step in range(1, quadratic_steps)]
    return (*line, *parabola, 0.0)


def cosine(num_inference_steps: int, *, shift: float = 0.0) -> tuple[float, ...]:
    """Follow the cosine schedule (Nichol & Dhariwal 2021, without its offset): sigma = sin a / (sin a + cos a), a = t pi/2.

    The times t are evenly spaced. This is CosMap of Esser et al. 2024, section 3.1.
    """
    angles = [(1 - step / num_inference_steps) * math.pi / 2 for step in range(num_inference_steps)]
    return (*(math.sin(angle) / (math.sin(angle) + math.cos(angle)) for angle in angles), 0.0)


def karras(
    num_inference_steps: int, *, shift: float = 0.0, sigma_min: float = 0.002, sigma_max: float = 80.0, rho: float = 7.0
) -> tuple[float, ...]:
    """Space the roots s^(1/rho) of the noise-to-signal ratio evenly (Karras et al. 2022, equation 5); sigma = s / (1 + s).

    The first sigma is 1 instead of that of `sigma_max`, because sampling starts from pure noise.
    """
    high, low = sigma_max ** (1 / rho), sigma_min ** (1 / rho)
    ratios = [(high + (low - high) * step / (num_inference_steps - 1)) ** rho for step in range(1, num_inference_steps)]
    return (1.0, *(ratio / (1 + ratio) for ratio in ratios), 0.0)


def explicit(sigmas: Sequence[float]) -> tuple[float, ...]:
    """Check a client's sigmas, which must fall at every step, from at most 1 to 0.

    Raises InvalidRequestError naming the invalid one.
    """
    numbers = tuple(sigmas)
    if len(numbers) < 2:
        raise _refused(f"must hold at least 2 numbers, got {len(numbers)}", hint="for one step ask for [1.0, 0.0]")
    for index, sigma in enumerate(numbers):
        if not math.isfinite(sigma):
            raise _refused(f"must be finite numbers, got {sigma} at index {index}", hint="use numbers from 1 down to 0")
    if not 0 < numbers[0] <= 1:
        raise _refused(f"must begin above 0 and at most at 1, got {numbers[0]}", hint="1 is pure noise")
    for index, (before, after) in enumerate(itertools.pairwise(numbers)):
        if after >= before:
            raise _refused(
                f"must fall at every step, got {after} after {before} at index {index + 1}", hint="sort them and leave out repetitions"
            )
    if numbers[-1] != 0:
        raise _refused(f"must end in 0, got {numbers[-1]}", hint="let 0.0 be the last")
    return numbers


def check_sigmas(sigmas: Sequence[float], *, min_first: float = 1.0) -> tuple[float, ...]:
    """Check a client's sigmas for a draft, which begins with noise alone: at `min_first` or above. Raises InvalidRequestError."""
    if (checked := explicit(sigmas))[0] < min_first:
        lower = f" or with as little as {min_first:g}," if min_first < 1 else ""
        raise _refused(f"must begin with 1, pure noise,{lower} got {checked[0]:g}")
    return checked


def _refused(reason: str, *, hint: str | None = None) -> InvalidRequestError:
    return InvalidRequestError.about("sigmas", reason, hint=hint)


SCHEDULERS: dict[str, Scheduler] = {
    "shifted_flow": shifted_flow,
    "stretched_flow": stretched_flow,
    "linear_quadratic": linear_quadratic,
    "cosine": cosine,
    "karras": karras,
}
