"""Supervise a long run: restart it when a clip or a cache entry is damaged, and warn when it makes no progress."""

import gc
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TypeVar

import torch

from aiprod.training.finetune.dataset import Watcher
from aiprod.training.finetune.estimate import format_duration
from aiprod_components.errors import DamagedCacheError, DecoderKilledError, InvalidMediaError

T = TypeVar("T")

# A hang is reported after a pause without progress that is at least SILENT_SECONDS long, and also SILENT_FACTOR times
# as long as the longest earlier pause, such as one for making samples.
SILENT_SECONDS = 900.0
SILENT_FACTOR = 5


def retry_after_damage(plan_and_train: Callable[[], T], watcher: Watcher) -> T:
    """Call `plan_and_train`, and call it again whenever a damaged clip or cache file makes it fail.

    Planning again leaves out a damaged clip, and encodes whatever the cache lacks. An error that occurs a second time
    is raised.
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
        # Free this attempt's GPU memory. Otherwise the next plan would count it as used by another program.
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
    def counted(self, what: str, total: int) -> Iterator[Callable[[int], None]]:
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
            with self._watcher.counted(what, total) as show:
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
        self._usual = max(self._usual, SILENT_FACTOR * (now - self._advanced_at))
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
