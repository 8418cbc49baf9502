"""Parse `--expires-in`, the lifetime of an API key or a signed link."""

import re

from aiprod_components.errors import InvalidRequestError

SECONDS_PER_UNIT = {"": 1, "s": 1, "m": 60, "h": 3600, "d": 86_400}  # a number without a unit means seconds


def read_expires_in(text: str) -> int:
    """Convert a duration such as `12h` to seconds. Raises InvalidRequestError if it is malformed or zero."""
    parsed = re.fullmatch(r"(\d{1,9})([smhd]?)", text, re.ASCII)
    if parsed is None or not int(parsed[1]):
        message = f"--expires-in must be a number and s, m, h or d, such as 12h, got {text!r}"
        raise InvalidRequestError(message, field="expires_in")
    return int(parsed[1]) * SECONDS_PER_UNIT[parsed[2]]
