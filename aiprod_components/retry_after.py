"""Decide from an HTTP response whether and when to retry a request."""

from collections.abc import Mapping
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime

MAX_RETRY_AFTER_SECONDS = 86_400.0  # seconds; a wrong Retry-After header must not stop retries forever
TRANSIENT_REFUSALS = (408, 429)  # HTTP's Request Timeout and Too Many Requests


def is_transient_status(status: int) -> bool:
    """Return whether the same request may succeed later."""
    return status in TRANSIENT_REFUSALS or status >= 500


def read_retry_after(headers: Mapping[str, str]) -> float:
    """Return the seconds that `Retry-After` asks for, as a number or a date. Without either, 0."""
    value = headers.get("retry-after", "")
    try:
        seconds = float(value)
    except ValueError:
        # The sender's clock may differ from ours.
        now = _read_date(headers.get("date", "")) or datetime.now(UTC)
        seconds = ((_read_date(value) or now) - now).total_seconds()
    return min(seconds, MAX_RETRY_AFTER_SECONDS) if seconds > 0 else 0.0


def _read_date(text: str) -> datetime | None:
    try:
        date = parsedate_to_datetime(text)
    except (ValueError, OverflowError):
        return None
    return date.replace(tzinfo=date.tzinfo or UTC)
