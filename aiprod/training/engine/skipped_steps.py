"""Let a training run skip a step whose loss is not finite or whose clips cannot be read. Stop a run that skips too many."""

from collections import Counter, deque
from collections.abc import Iterable
from typing import NamedTuple

from aiprod_components.errors import InvalidMediaError, NumericalError

WINDOW_STEPS = 100  # recent steps among which skipped ones are counted
MAX_SKIPPED_FRACTION = 0.2  # max fraction of the window that may be skipped
MAX_NAMED_CLIPS = 16  # max clips that a message names


class SkipReason(NamedTuple):
    """Says why a step is skipped."""

    reason: str
    clips: tuple[str, ...]  # names of the clips that may be the cause
    has_unreadable_clip: bool = False  # a clip could not be decoded


class SkippedSteps:
    """Counts the recently skipped steps of a run that has `steps` steps in total."""

    def __init__(self, steps: int) -> None:
        # The allowed number of skips in the window: at least one, but never all steps of the run.
        allowed = int(MAX_SKIPPED_FRACTION * min(steps, WINDOW_STEPS))
        self._maximum = min(max(allowed, 1), steps - 1)
        self._recent = deque[tuple[int, SkipReason]]()

    def add(self, step: int, skip: SkipReason) -> str:
        """Record that a step was skipped, and return a warning about it.

        Raises InvalidMediaError or NumericalError if too many recent steps were skipped.
        """
        self._recent.append((step, skip))
        while self._recent[0][0] <= step - WINDOW_STEPS:
            self._recent.popleft()
        if len(self._recent) <= self._maximum:
            return f"step {step} is skipped, since {skip.reason}{_listed('; its clips are', skip.clips)}"
        # One unreadable clip spoils many batches. Report that clip, so that the run can be continued without it.
        if skip.has_unreadable_clip:
            raise InvalidMediaError(skip.reason, field="data")
        counts = Counter(clip for _, each in self._recent for clip in each.clips)
        clips = _listed("; their clips, the most frequent first, are", (clip for clip, _ in counts.most_common()))
        raise NumericalError(
            f"{len(self._recent)} of the steps {self._recent[0][0]} to {step} were skipped, the last since {skip.reason}{clips}. "
            "Take away clips that recur, or lower the learning_rate, and repeat the command: it resumes from the last checkpoint",
            field="data",
        )


def _listed(beginning: str, clips: Iterable[str]) -> str:
    names = list(clips)
    more = f" and {len(names) - MAX_NAMED_CLIPS} more" if len(names) > MAX_NAMED_CLIPS else ""
    return f"{beginning} {', '.join(names[:MAX_NAMED_CLIPS])}{more}" if names else ""
