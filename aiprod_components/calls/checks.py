"""The calls that moderation adds to a plan. One moderator answers them for all families, and its verdict is in the step's receipt."""

from dataclasses import dataclass
from typing import Any, ClassVar

from aiprod_components.plan import Call, Input, Work
from aiprod_components.values import Footage, InputImage, LatentGrid

MODERATOR = "moderator"


class Check(Call[Any]):
    """A call to the moderator. It is the operator's wish, so it adds nothing to the cost of a job."""

    stage: ClassVar[str] = MODERATOR

    def work(self, grid: LatentGrid) -> Work:
        return Work(0, 0, 0)


@dataclass(frozen=True)
class CheckRequest(Check):
    """Check prompts and uploads. Of footage, the first `seconds` are checked: the video uses no more."""

    prompts: tuple[str, ...]
    uploads: tuple[InputImage | Footage, ...]
    seconds: float


@dataclass(frozen=True)
class CheckFrames(Check):
    """Check frames of a file that the server has made, and return the file."""

    file: Input[Any]
