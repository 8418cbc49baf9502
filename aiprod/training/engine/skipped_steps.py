"""Let a run leave out a few steps that are not finite or cannot be read, and stop it when they recur."""

from collections import Counter, deque
from collections.abc import Iterable
from typing import NamedTuple

from aiprod_components.errors import InvalidMediaError, NumericalError

WINDOW = 100  # steps
MAX_SHARE = 0.2  # of them that may be skipped
MAX_NAMED = 16  # clips


class SkipReason(NamedTuple):
    """Why a step changes no weights, and the clips that may be the cause. `is_unread`: one could not be decoded."""

    reason: str
    clips: tuple[str, ...]
    is_unread: bool = False


class SkippedSteps:
    """Counts the skipped steps of a run of so many `steps`."""

    def __init__(self, steps: int) -> None:
        self._maximum = min(max(int(MAX_SHARE * min(steps, WINDOW)), 1), steps - 1)
        self._recent = deque[tuple[int, SkipReason]]()

    def add(self, step: int, error: SkipReason) -> str:
        """Return the warning about a skipped step. When there were too many, raises InvalidMediaError or NumericalError."""
        self._recent.append((step, error))
        while self._recent[0][0] <= step - WINDOW:
            self._recent.popleft()
        if len(self._recent) <= self._maximum:
            return f"step {step} is skipped, since {error.reason}{_listed('; its clips are', error.clips)}"
        if error.is_unread:  # many batches are cut from one clip, so the run must go on without it
            raise InvalidMediaError(error.reason, field="data")
        counts = Counter(clip for _, each in self._recent for clip in each.clips)
        clips = _listed("; their clips, the most frequent first, are", (clip for clip, _ in counts.most_common()))
        raise NumericalError(
            f"{len(self._recent)} of the steps {self._recent[0][0]} to {step} were skipped, the last since {error.reason}{clips}. "
            "Take away clips that recur, or lower the learning_rate, and repeat the command: it resumes from the last checkpoint",
            field="data",
        )


def _listed(beginning: str, clips: Iterable[str]) -> str:
    names = list(clips)
    more = f" and {len(names) - MAX_NAMED} more" if len(names) > MAX_NAMED else ""
    return f"{beginning} {', '.join(names[:MAX_NAMED])}{more}" if names else ""
