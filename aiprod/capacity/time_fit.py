"""Estimate how a call's duration depends on its amount of work, from measured calls. `calibration.py` uses these fits."""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from aiprod.capacity.timing.times import StageTime

SAME_WORK_RATIO = 1.1  # calls whose amounts of work are within this ratio are averaged into one point
MIN_RANGE_RATIO = 1.5  # `fit_line` fits an intercept only if the largest amount of work is over this many times the smallest
EPSILON = 1e-6  # replaces a smaller value wherever a logarithm or a division needs a positive number
REWEIGHTING_ROUNDS = 5  # of least squares; after these the fit no longer changes


@dataclass(frozen=True)
class Sample:
    """A measured call: its amount of work, and its duration."""

    amount: float  # units of work for a stage, or megabytes for a transfer
    seconds: float


def fit_line(samples: Sequence[Sample]) -> tuple[float, float]:
    """Fit a line with the smallest relative error. Return its intercept in seconds, and its slope in seconds per unit of work."""
    amounts, seconds = _columns(samples)
    # If the amounts are too similar to separate intercept from slope, fit a line through the origin, or a constant if all are 0.
    are_similar = amounts.max() <= MIN_RANGE_RATIO * amounts.min()
    are_all_zero = amounts.min() + amounts.max() == 0
    if are_similar or are_all_zero:
        if amounts.max() > 0:
            return 0.0, float(seconds.mean() / amounts.mean())
        return float(seconds.mean()), 0.0
    fitted = np.full(len(samples), seconds.mean())
    intercept = slope = 0.0
    for _ in range(REWEIGHTING_ROUNDS):
        # Solve intercept + slope * amount = seconds. To make the errors relative, divide each equation by the last round's fit.
        # Dividing by the measured seconds instead would give short durations more weight, and pull the line down.
        coefficients = np.stack([1 / fitted, amounts / fitted], axis=1)
        intercept, slope = np.linalg.lstsq(coefficients, seconds / fitted)[0]
        fitted = np.maximum(intercept + slope * amounts, EPSILON)
    # A negative intercept or slope is not plausible. Fall back to a line through the origin, or to a constant.
    if intercept < 0:
        return 0.0, float(seconds.sum() / amounts.sum())
    if slope < 0:
        return float(seconds.mean()), 0.0
    return float(intercept), float(slope)


def stage_time(samples: Sequence[Sample]) -> StageTime:
    """Return a stage's time as points (units of work, mean seconds), with the random spread of its calls around them.

    It uses points instead of a line, since time is not linear in work: one batched pass with guidance is faster
    than two single passes.
    """
    groups: list[list[Sample]] = []
    for sample in sorted(samples, key=lambda sample: sample.amount):
        if not groups or sample.amount > SAME_WORK_RATIO * groups[-1][0].amount:
            groups.append([])
        groups[-1].append(sample)
    means = [(float(amounts.mean()), float(seconds.mean())) for amounts, seconds in map(_columns, groups)]
    # The spread is the pooled standard deviation of the logarithm of the durations within each group.
    scatter = [np.log(seconds) - np.log(seconds).mean() for _, seconds in map(_columns, groups)]
    freedom = len(samples) - len(groups)
    spread = float(np.sqrt(np.square(np.concatenate(scatter)).sum() / freedom)) if freedom else 0.0
    points = tuple((_rounded(max(amount, EPSILON)), _rounded(seconds)) for amount, seconds in means)
    return StageTime(points=points, spread=round(min(spread, 3.0), 4))


def _columns(samples: Sequence[Sample]) -> tuple[NDArray[np.float64], NDArray[np.float64]]:
    amounts = np.array([sample.amount for sample in samples], dtype=np.float64)
    return amounts, np.maximum(np.array([sample.seconds for sample in samples]), EPSILON)


def _rounded(value: float) -> float:
    return float(f"{value:.5g}")
