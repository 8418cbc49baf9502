"""Supervise a training run: report hangs, restart after a damaged clip or cache entry, and stop on a signal."""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from aiprod.cli.interrupts import killed_if_stuck
from aiprod.cli.training.data import TerminalWatcher

if TYPE_CHECKING:
    from aiprod.training.finetune.dataset import Watcher

T = TypeVar("T")


def supervised(plan_and_train: Callable[["Watcher"], T]) -> T:
    """Call `plan_and_train` with a watcher that shows progress and reports hangs. Call it again after a damaged clip or cache entry."""
    import torch

    from aiprod.training.supervision import HangReporter, retry_after_damage
    from aiprod_components.devices.detection import expand_segments

    if torch.cuda.is_available():
        expand_segments()  # turns on CUDA's expandable segments, against fragmentation
    watcher = HangReporter(TerminalWatcher())
    with killed_if_stuck():
        return retry_after_damage(partial(plan_and_train, watcher), watcher)
