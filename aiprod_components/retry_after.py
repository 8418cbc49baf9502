"""Decide from an HTTP response whether and when to retry a request."""

from collections.abc import Mapping
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime

MAX_RETRY_AFTER_SECONDS = 86_400.0  # longer waits are cut to one day, so that a wrong header cannot stop retries forever
TRANSIENT_REFUSALS = (408, 429)  # HTTP's Request Timeout and Too Many Requests


def is_transient_status(status: int) -> bool:
    """Return whether the same request may succeed later."""
    return status in TRANSIENT_REFUSALS or status >= 500


def read_retry_after(headers: Mapping[str, str]) -> float:
    """Return the seconds to wait according to the header `Retry-After`, or 0 if the header is missing or invalid.

    The header holds either a number of seconds or a date.
    """
    value = headers.get("retry-after", "")
    try:
        seconds = float(value)
    except ValueError:
        # Compare the date with the response's own `Date` header, because the sender's clock may differ from ours.
        now = _read_date(headers.get("date", "")) or datetime.now(UTC)
        seconds = ((_read_date(value) or now) - now).total_seconds()
    return min(seconds, MAX_RETRY_AFTER_SECONDS) if seconds > 0 else 0.0


def _read_date(text: str) -> datetime | None:
    try:
        date = parsedate_to_datetime(text)
    except ValueError, OverflowError:
        return None
    return date.replace(tzinfo=date.tzinfo or UTC)
