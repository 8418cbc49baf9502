"""Small runs of the miniature, and a watcher that can kill them."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from typer.testing import CliRunner, Result

from aiprod.cli.main import app
from aiprod.training.finetune.planner import Run, plan_run

SMALL = {"num_frames": 9, "height": 32, "width": 32, "frame_rate": 16.0}
QUICK: dict[str, Any] = {"steps": 10, "batch": 2, "rank": 2, "threads": 1, "precision": "float32", "size": SMALL, "samples": {"count": 0}}


class Killed(BaseException):
    """Stands in for SIGKILL: nothing of the run may be written after it."""


class Quiet:
    """Watches a run, and kills it after `steps` more of them."""

    def __init__(self, steps: int | None = None) -> None:
        self.left = steps

    def say(self, text: str) -> None:
        pass

    def warn(self, text: str) -> None:
        pass

    @contextmanager
    def progress_bar(self, what: str, total: int) -> Iterator[Callable[[int], None]]:
        def watch(done: int) -> None:
            if what == "training" and self.left is not None:
                self.left -= 1
                if not self.left:
                    raise Killed

        yield watch


def planned(clips: Path, folder: Path, **user_settings: Any) -> Run:
    return plan_run(clips, QUICK | {"trigger": "zorb"} | user_settings, folder=folder, watcher=Quiet())


def run_train(*arguments: str) -> Result:
    return CliRunner().invoke(app, ["train", *arguments])
