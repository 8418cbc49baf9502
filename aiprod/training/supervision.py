"""Supervise a long training run: restart it after a damaged clip or cache file, and warn when it makes no progress."""

import gc
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import torch

from aiprod.training.finetune.dataset import Watcher
from aiprod.training.finetune.estimate import format_duration
from aiprod_components.errors import DamagedCacheError, DecoderKilledError, InvalidMediaError

SILENT_SECONDS = 900.0  # min time without progress before a run is reported as hung
# Some long pauses are normal, such as for generating sample videos. So a pause is reported only if it also lasts this many
# times as long as the run's longest earlier pause.
LONGEST_PAUSE_FACTOR = 5


def retry_after_damage[T](plan_and_train: Callable[[], T], watcher: Watcher) -> T:
    """Call `plan_and_train`, and call it again whenever a damaged clip or cache file makes it fail.

    `plan_and_train` begins by checking the clips. So a new call leaves out a damaged clip, and encodes the clips that
    are missing from the cache. If the same error message occurs a second time, the error is raised.
    `watcher` shows the run's messages and progress bars to the user.
    """
    seen = set[str]()
    while True:
        try:
            return plan_and_train()
        except (DamagedCacheError, DecoderKilledError, InvalidMediaError) as error:
            if error.message in seen:
                raise
            seen.add(error.message)
            watcher.warn(f"{error.message}. The run checks its clips again, and resumes from its last checkpoint")
        # Free the failed call's GPU memory. Otherwise the next call would plan as if another program held that memory.
        gc.collect()
        torch.cuda.empty_cache()


class HangReporter:
    """Wraps a `Watcher`, and warns when a progress bar stands still."""

    def __init__(self, watcher: Watcher, *, silent_seconds: float = SILENT_SECONDS) -> None:
        self._watcher = watcher
        self._silent_seconds = silent_seconds

    def say(self, text: str) -> None:
        self._watcher.say(text)

    def warn(self, text: str) -> None:
        self._watcher.warn(text)

    @contextmanager
    def progress_bar(self, what: str, total: int) -> Iterator[Callable[[int], None]]:
        count = _ProgressCounter(self._silent_seconds)
        ended = threading.Event()

        def report() -> None:
            while not ended.wait(self._silent_seconds / 10):
                if (seconds := count.take_silence()) is not None:
                    self.warn(
                        f"{what} has stood at {count.done} of {total} for {format_duration(seconds)}. "
                        "If it hangs, end the command "
                        "with Ctrl-C or SIGTERM and repeat it: it resumes from the last checkpoint"
                    )

        def watch(done: int) -> None:
            count.advance(done)
            show(done)

        threading.Thread(target=report, name="hang reporter", daemon=True).start()
        try:
            with self._watcher.progress_bar(what, total) as show:
                yield watch
        finally:
            ended.set()


class _ProgressCounter:
    def __init__(self, silent_seconds: float) -> None:
        self.done = 0
        self._usual = silent_seconds
        self._due = silent_seconds
        self._advanced_at = time.monotonic()

    def advance(self, done: int) -> None:
        now = time.monotonic()
        self._usual = max(self._usual, LONGEST_PAUSE_FACTOR * (now - self._advanced_at))
        self._due = self._usual
        self._advanced_at = now
        self.done = done

    def take_silence(self) -> float | None:
        """Return the seconds without progress if a warning is due. The next is due after twice as long."""
        seconds = time.monotonic() - self._advanced_at
        if seconds < self._due:
            return None
        self._due = 2 * seconds
        return seconds
