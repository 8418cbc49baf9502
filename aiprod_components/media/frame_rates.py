"""Infer a video's nominal frame rate from its timestamps, and count the frames that do not fit that rate.

The rate in the file's header is not enough: it is a mean, so dropped frames lower it. The timestamps are not exact
either: Matroska rounds them to milliseconds. A "period" is the time of one frame at the nominal rate.
This code runs in the sandbox, the child process that decodes untrusted files.
"""

from fractions import Fraction
from itertools import pairwise
from statistics import fmean

from aiprod_components.values import NTSC, exact_rate

MAX_ROUNDING_SECONDS = 0.002  # max seconds by which containers round a timestamp
MAX_JITTER = 1 / 3  # a gap between two frames may be off by this fraction of a frame period
MIN_REGULAR_FRACTION = 0.9  # frames have a regular rate if at least this fraction of their gaps are whole numbers of periods
MAX_CLOCK_DRIFT = 0.005  # relative error allowed for the clock of a phone or a browser


def measure_rate(times: list[float], *, stated: float, tick: float) -> Fraction | None:
    """Return the nominal frame rate, or None for a single frame. Frames without a regular rate get their mean rate.

    `times` are the rising timestamps in seconds, `tick` is their resolution, and `stated` is the rate in the header.
    """
    gaps = [time - before for before, time in pairwise(_displayed_times(times))]
    if not gaps:
        return None
    span = sum(gaps)  # seconds from the first frame to the last
    periods_per_gap = _count_periods(gaps)  # 1 for most gaps, 2 where one frame was dropped, and so on
    periods = sum(periods_per_gap)
    rounding = min(tick, MAX_ROUNDING_SECONDS) + 1e-9  # seconds; the 1e-9 allows for floating-point error
    # The frames are evenly spaced if every gap is a whole number of periods, up to the rounding of timestamps.
    is_even = all(abs(gap - count * span / periods) <= rounding for gap, count in zip(gaps, periods_per_gap, strict=True))
    # A candidate rate predicts a span of `periods / rate` seconds, and fits if that is off by at most `max_error`.
    # All candidates that are off by at most `ignored_error` fit equally well. That is the rounding for evenly spaced
    # frames, and half a period for other frames.
    ignored_error = rounding if is_even else span / periods / 2
    max_error = ignored_error if is_even else max(ignored_error, MAX_CLOCK_DRIFT * span)

    def span_error(rate: float) -> float:
        return max(abs(periods / rate - span), ignored_error)

    nearest = round(2 * periods / span) / 2  # rounded to halves, because 12.5 and 7.5 are usual rates too
    # The rates in `NTSC` have a slightly slower variant, such as 29.97 for 30.
    usual = [nearest, nearest / 1.001] if nearest in NTSC else [nearest]
    usual.sort(key=lambda rate: abs(rate - stated) > 1e-3)  # put the header's rate first, so that it wins a tie
    candidates = [*usual, stated] if is_even else usual
    fitting = [rate for rate in candidates if rate and span_error(rate) <= max_error]
    return exact_rate(min(fitting, key=span_error, default=periods / span))


def count_dropped_frames(times: list[float], rate: float) -> int:
    """Return how many frames fall into the same time slot as another at this rate, and so are dropped."""
    shown = _displayed_times(times)
    return len(shown) - len({round((time - shown[0]) * rate) for time in shown})


def _displayed_times(times: list[float]) -> list[float]:
    """Drop each timestamp that (almost) repeats the previous one. VP8 has such timestamps for frames that are never shown."""
    return [times[0], *(time for before, time in pairwise(times) if time - before > MAX_ROUNDING_SECONDS)]


def _count_periods(gaps: list[float]) -> list[int]:
    """Return how many periods each gap lasts: more than one where frames were dropped."""
    for short in (sorted(gaps)[len(gaps) // 4], min(gaps)):  # the second is the period where most frames were dropped
        period = fmean(gap for gap in gaps if abs(gap / short - 1) <= MAX_JITTER)
        steps = [round(gap / period) for gap in gaps]
        regular = sum(step > 0 and abs(gap / period - step) <= MAX_JITTER for gap, step in zip(gaps, steps, strict=True))
        if regular >= MIN_REGULAR_FRACTION * len(gaps):
            return steps
    return [1] * len(gaps)
