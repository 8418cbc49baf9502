"""Ask the stage `engine` for a video, as a replica does."""

import time
from collections.abc import Callable
from typing import Any

import torch

from aiprod_components.architectures import make_family
from aiprod_components.pipelines import parse_request
from aiprod_components.stages import make_stage
from aiprod_components.values import Video

ASKED = {"prompt": "a red ball", "num_frames": 9, "height": 64, "width": 64, "frame_rate": 16, "seed": 3}


class Notes:
    """A step's notes, which outlive the process that wrote them."""

    def __init__(self, *, over: bool = False) -> None:
        self.text, self.over = "", over

    def read(self) -> str:
        return self.text

    def write(self, text: str) -> None:
        self.text = text

    def is_over(self) -> bool:
        return self.over


class Until:
    """Progress until `percent`, where the process is killed or the work is cancelled."""

    def __init__(self, percent: int = 101, error: type[BaseException] = KeyboardInterrupt) -> None:
        self._percent, self._error = percent, error
        self.seen: list[int] = []

    def advance(self, done: int, total: int) -> None:
        self.seen.append(done)
        if done >= self._percent:
            raise self._error("now")


class Then:
    """Progress that does something each time the stage has to wait."""

    def __init__(self, act: Callable[[], Any]) -> None:
        self._act = act

    def advance(self, done: int, total: int) -> None:
        self._act()


def until(is_true: Callable[[], Any]) -> Any:
    """Wait for what another thread or process does; pytest's timeout ends a test in which it never happens."""
    while not (found := is_true()):
        time.sleep(0.02)
    return found


def family_at(*urls: str, engine: str = "vllm-omni", **options: Any) -> Any:
    return make_family("h3", url=[f"{url}/v1" for url in urls], engine=engine, **options)


def start(family: Any) -> Any:
    return make_stage("engine", family, device=torch.device("cpu"))


def make(family: Any, notes: Notes | None = None, progress: Any = None, *, stage: Any = None, **fields: Any) -> Video:
    """The video, by this stage or by one that is started for it."""
    (step,) = parse_request({**ASKED, **fields}, family=family).plan(family).steps
    stage = stage or start(family)
    return stage.run_noted(step.call, progress or Until(), notes=notes or Notes())
