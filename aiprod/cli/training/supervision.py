"""Supervise a training run in the terminal: report hangs, resume after damaged input files, and stop on Ctrl-C or a signal."""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from aiprod.cli.interrupts import killed_if_stuck
from aiprod.cli.training.data import TerminalWatcher

if TYPE_CHECKING:
    from aiprod.training.finetune.dataset import Watcher


def supervised[T](plan_and_train: Callable[["Watcher"], T]) -> T:
    """Call `plan_and_train` with a watcher that shows progress and reports hangs, and return the result.

    If a damaged clip or cache file makes `plan_and_train` fail, it is called again. It then leaves out the clip, or
    rebuilds the cache file, and resumes from the last checkpoint.
    """
    import torch

    from aiprod.training.supervision import HangReporter, retry_after_damage
    from aiprod_components.devices.detection import expand_segments

    if torch.cuda.is_available():
        expand_segments()  # turns on the CUDA allocator's `expandable_segments`, which reduces fragmentation
    watcher = HangReporter(TerminalWatcher())
    with killed_if_stuck():  # kills the process if Ctrl-C or a signal does not stop it in time
        return retry_after_damage(partial(plan_and_train, watcher), watcher)
