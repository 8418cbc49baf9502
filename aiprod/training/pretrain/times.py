"""Parse a pretraining run's time budget, such as `36h` or `6 weeks`."""

import re

UNITS = {"minute": 60, "hour": 3600, "day": 86_400, "week": 7 * 86_400}  # seconds per unit
SHORT_UNITS = {"min": "minute", "h": "hour", "d": "day", "w": "week"}
TIME = re.compile(r"\s*(\d+(?:\.\d+)?)\s*([a-z]+?)s?\s*", re.IGNORECASE)  # a number and a unit, with an optional plural s


def parse_duration(time: str) -> float:
    """Return the seconds in a text such as `36h` or `6 weeks`. Raises ValueError if the text is no positive duration."""
    match = TIME.fullmatch(time)
    seconds = 0.0
    if match:
        unit = match[2].lower()
        unit_seconds = UNITS.get(SHORT_UNITS.get(unit, unit), 0)
        seconds = float(match[1]) * unit_seconds
    if not seconds:
        raise ValueError(f'time must be some minutes, hours, days or weeks, such as 36h or "6 weeks", got {time!r}')
    return seconds
