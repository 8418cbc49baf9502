"""Fit stage times to the measured durations of calls."""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from aiprod.capacity.timing.times import StageTime

ALIKE = 1.1  # largest ratio of amounts of work that count as equal
APART = 1.5  # smallest ratio of amounts of work from which a constant part can be fitted
MINIMUM = 1e-6  # seconds
ROUNDS = 5  # reweighting rounds; after these the fit no longer changes


@dataclass(frozen=True)
class Sample:
    """A measured call: its amount of work, and its duration."""

    amount: float
    seconds: float


def line_through(samples: Sequence[Sample]) -> tuple[float, float]:
    """Fit a line with the smallest relative error. Return its intercept in seconds, and its slope in seconds per unit of work."""
    amounts, seconds = _columns(samples)
    if amounts.max() <= APART * amounts.min() or not amounts.min() + amounts.max():
        return (0.0, float(seconds.mean() / amounts.mean())) if amounts.max() > 0 else (float(seconds.mean()), 0.0)
    fitted = np.full(len(samples), seconds.mean())
    base = slope = 0.0
    for _ in range(ROUNDS):
        # Errors are relative to the fitted value. Relative to the measured one, short durations would weigh more and pull the line down.
        base, slope = np.linalg.lstsq(np.stack([1 / fitted, amounts / fitted], axis=1), seconds / fitted)[0]
        fitted = np.maximum(base + slope * amounts, MINIMUM)
    if base < 0:
        return 0.0, float(seconds.sum() / amounts.sum())
    if slope < 0:
        return float(seconds.mean()), 0.0
    return float(base), float(slope)


def stage_time(samples: Sequence[Sample]) -> StageTime:
    """Average the calls of each amount of work, and measure their spread.

    The result has points, not a line, since time is not linear: one pass with guidance is faster than two without.
    """
    groups: list[list[Sample]] = []
    for sample in sorted(samples, key=lambda sample: sample.amount):
        if not groups or sample.amount > ALIKE * groups[-1][0].amount:
            groups.append([])
        groups[-1].append(sample)
    means = [(float(amounts.mean()), float(seconds.mean())) for amounts, seconds in map(_columns, groups)]
    scatter = [np.log(seconds) - np.log(seconds).mean() for _, seconds in map(_columns, groups)]
    freedom = len(samples) - len(groups)
    spread = float(np.sqrt(np.square(np.concatenate(scatter)).sum() / freedom)) if freedom else 0.0
    points = tuple((_rounded(max(amount, MINIMUM)), _rounded(seconds)) for amount, seconds in means)
    return StageTime(points=points, spread=round(min(spread, 3.0), 4))


def _columns(samples: Sequence[Sample]) -> tuple[NDArray[np.float64], NDArray[np.float64]]:
    amounts = np.array([sample.amount for sample in samples], dtype=np.float64)
    return amounts, np.maximum(np.array([sample.seconds for sample in samples]), MINIMUM)


def _rounded(value: float) -> float:
    return float(f"{value:.5g}")
