"""Media are read in this process where a test is not about the sandbox: to start its child takes longer than all else."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import pytest

from aiprod_components.media import audio, footage, images, masks, uploads
from aiprod_components.media.sandbox.client import Answers, Task
from aiprod_components.media.sandbox.image_tasks import Upload
from aiprod_components.media.sandbox.video_tasks import Readers


class OwnAnswers(Answers):
    """What the child would answer."""

    def __init__(self, tasks: Sequence[Task]) -> None:
        readers = Readers()
        self._answers = (
            answer for task in tasks for answer in getattr(readers, task.kind)(Upload(task.data, task.field), **dict(task.arguments))
        )

    def header(self, task: Task) -> dict[str, Any]:
        header, self._payload = next(self._answers)
        return header

    def fill(self, task: Task, buffer: memoryview) -> None:
        buffer.cast("B")[:] = self._payload


@contextmanager
def read_here(tasks: Sequence[Task], **_: object) -> Iterator[Answers]:
    yield OwnAnswers(tasks)


@pytest.fixture
def no_sandbox(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (footage, masks, images, audio, uploads):
        monkeypatch.setattr(module, "read_in_sandbox", read_here)
