"""Parse service-level objectives such as `p95=60s,p50=30s,errors=1%`, and check measurements against them."""

import math
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from aiprod_components.errors import InvalidRequestError

QUANTILES = (0.5, 0.95, 0.99)  # the latency quantiles that every report shows
SECONDS_PER_UNIT = {"ms": 0.001, "s": 1.0, "": 1.0, "m": 60.0, "min": 60.0, "h": 3600.0}
QUANTILE = re.compile(r"p(\d{1,2}(?:\.\d{1,2})?)")  # such as p95 or p99.9
AMOUNT = re.compile(r"(\d{1,9}(?:\.\d{1,9})?)\s*([a-z%]*)")  # a number and its unit, such as 60s or 1%
SYNTAX_HINT = "write p95=60s (ms, s, min, h) and errors=0.01 or errors=1%, separated by commas"  # for error messages


@dataclass(frozen=True)
class Slo:
    """A service-level objective: limits on the latency, and on the fraction of videos that fail."""

    max_seconds: Mapping[float, float]  # by quantile, such as 0.95
    max_error_fraction: float | None = None

    def violations(self, latency: Mapping[float, float], *, errors: float = 0.0) -> list[str]:
        """Return a message for each limit that the measurements exceed.

        `latency` has the measured seconds for every quantile that has a limit. `errors` is the fraction of videos that failed.
        """
        messages = [
            f"{quantile_name(quantile)} is {_format_above(latency[quantile], limit)} s, above {limit:g} s"
            for quantile, limit in self.max_seconds.items()
            if not latency[quantile] <= limit  # so that NaN counts as a violation too
        ]
        if self.max_error_fraction is not None and errors > self.max_error_fraction:
            messages.append(f"errors are {errors:.2%}, above {self.max_error_fraction:.2%}")
        return messages

    def check_has_latency(self) -> None:
        """Raise InvalidRequestError if the SLO limits only errors. No simulated video fails, so a simulation needs a latency limit."""
        if not self.max_seconds:
            raise InvalidRequestError("slo: the simulation has no errors; set a latency, such as p95=60s", field="slo")

    def describe_miss(self, violations: Sequence[str]) -> str:
        """Return the sentence that says that this SLO does not hold. Pass the messages that `Slo.violations` returns."""
        return f"{self} does not hold: {'; '.join(violations)}"

    def __str__(self) -> str:
        limits = [f"{quantile_name(quantile)}={limit:g}s" for quantile, limit in self.max_seconds.items()]
        if self.max_error_fraction is not None:
            limits.append(f"errors={self.max_error_fraction:g}")
        return ",".join(limits)


def quantile_name(quantile: float) -> str:
    """Return a quantile as goals and reports name it: 0.95 is p95."""
    return f"p{quantile * 100:g}"


def _format_above(seconds: float, limit: float) -> str:
    """Format seconds that exceed `limit`, with at least three significant digits. Add digits if rounding would hide the excess."""
    fewest = max(len(f"{seconds:.0f}"), 3)
    texts = (f"{seconds:.{digits}g}" for digits in range(fewest, fewest + 6))
    return next((text for text in texts if not float(text) <= limit), f"{seconds:g}")


def parse_slo(text: str) -> Slo:
    """Parse an SLO. Raises InvalidRequestError with the right syntax."""
    latency: dict[float, float] = {}
    errors: float | None = None
    for part in text.split(","):
        name, _, amount = (word.strip() for word in part.partition("="))
        if name == "errors":
            errors = _fraction(amount)
        elif match := QUANTILE.fullmatch(name):
            quantile = _quantile(match)
            latency[quantile] = min(_seconds(amount, name=name), latency.get(quantile, math.inf))  # both limits must hold
        else:
            raise InvalidRequestError(f"slo: {part.strip()!r} is not an objective; {SYNTAX_HINT}", field="slo")
    return Slo(latency, errors)


def _quantile(match: re.Match[str]) -> float:
    return round(float(match[1]) / 100, 6)


def _seconds(amount: str, *, name: str) -> float:
    match = AMOUNT.fullmatch(amount)
    if match is None or match[2] not in SECONDS_PER_UNIT or float(match[1]) <= 0:
        raise InvalidRequestError(f"slo: {name} must be a time above 0, got {amount!r}; {SYNTAX_HINT}", field="slo")
    return float(match[1]) * SECONDS_PER_UNIT[match[2]]


def _fraction(amount: str) -> float:
    match = AMOUNT.fullmatch(amount)
    if match is None or match[2] not in ("", "%"):
        raise InvalidRequestError(f"slo: errors must be a share, got {amount!r}; {SYNTAX_HINT}", field="slo")
    fraction = float(match[1]) / (100 if match[2] else 1)
    if fraction > 1:
        raise InvalidRequestError(f"slo: errors must be at most 1, or 100%, got {amount!r}", field="slo")
    return fraction
