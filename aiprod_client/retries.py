"""Decide whether and when a failed request is retried, and track the deadline by which a video must be finished."""

import math
import random
import time
from dataclasses import dataclass
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from http import HTTPStatus
from typing import Self

import httpx2

from aiprod_client.errors import AiprodClientError, VideoTimeoutError

MAX_RETRY_AFTER_SECONDS = 120.0  # seconds; if the server's `retry-after` is longer, the client gives up


@dataclass(frozen=True)
class Retries:
    """Says how often and how soon a failed request is retried.

    Args:
      most: The maximum number of retries; with 0 a request is sent once.
      first_delay: Seconds before the first retry. Each further delay is twice as long.
      longest_delay: The longest delay, in seconds. A server's `retry-after` takes precedence, but if that
        exceeds two minutes, the client gives up.
    """

    most: int = 4
    first_delay: float = 0.5
    longest_delay: float = 8.0

    def delay(self, failures: int, answer: httpx2.Response | None = None) -> float | None:
        """Return the seconds to wait after `failures` failures in a row, or None to give up.

        `answer` is the server's last error response, or None if there was none.
        """
        if failures > self.most or (answer is not None and not is_temporary(answer)):
            return None
        retry_after = None if answer is None else read_retry_after(answer)
        if retry_after is not None:
            return retry_after if retry_after <= MAX_RETRY_AFTER_SECONDS else None
        # Exponential backoff; the exponent is capped so that the power cannot overflow.
        # The random factor keeps clients that failed together from retrying together.
        return min(self.first_delay * 2.0 ** min(failures - 1, 1000), self.longest_delay) * random.uniform(0.75, 1)


DEFAULT_RETRIES = Retries()
NO_RETRIES = Retries(most=0)


def is_temporary(answer: httpx2.Response) -> bool:
    """Whether the same request may succeed later."""
    if answer.headers.get("x-should-retry") == "false":
        return False
    return answer.status_code in (408, 429) or answer.status_code >= 500


def pause_for(error: AiprodClientError, usual: float, *, left: float = math.inf) -> float:
    """Return the `usual` pause, or the server's `retry-after` if that is longer, capped at the `left` seconds."""
    return max(usual, min(error.retry_after or 0.0, left))


def is_outage(error: AiprodClientError) -> bool:
    """Return whether the status is a server error that waiting may fix. A full disk is not one."""
    return (error.status or 0) >= 500 and error.status != HTTPStatus.INSUFFICIENT_STORAGE


def read_retry_after(answer: httpx2.Response) -> float | None:
    """Seconds from the `retry-after` header, which holds a number or a date; None if it holds neither."""
    value = answer.headers.get("retry-after", "")
    try:
        return max(float(value), 0.0)
    except ValueError:
        pass
    try:
        date = parsedate_to_datetime(value)
    except ValueError:
        return None
    return max((date.replace(tzinfo=date.tzinfo or UTC) - datetime.now(UTC)).total_seconds(), 0.0)


@dataclass(frozen=True)
class Deadline:
    """The moment by which a video must be finished."""

    seconds: float = math.inf  # the time limit, for the error message
    moment: float = math.inf  # by `time.monotonic()`

    @classmethod
    def after(cls, seconds: float | None) -> Self:
        return cls() if seconds is None else cls(seconds, time.monotonic() + seconds)

    def cap(self, seconds: float = math.inf) -> float:
        """Return `seconds`, or the time that is left if that is less. Raises VideoTimeoutError if none is left."""
        left = self.moment - time.monotonic()
        if left <= 0:
            raise VideoTimeoutError(f"the video was not finished in {self.seconds:g} s", code="timeout")
        return min(seconds, left)


NO_DEADLINE = Deadline()
