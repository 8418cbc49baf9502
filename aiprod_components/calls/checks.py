"""Define the calls that moderation adds to a plan.

One moderator serves all model families. Its verdict is stored in the step's receipt.
"""

from dataclasses import dataclass
from typing import Any, ClassVar

from aiprod_components.plan import Call, Input, Work
from aiprod_components.values import Footage, InputImage, LatentGrid

# The name of the moderator's stage.
MODERATOR = "moderator"


class Check(Call[Any]):
    """A call to the moderator. The operator asks for it, not the client, so it adds nothing to a job's cost."""

    stage: ClassVar[str] = MODERATOR

    def work(self, grid: LatentGrid) -> Work:
        return Work(0, 0, 0)


@dataclass(frozen=True)
class CheckRequest(Check):
    """Check a request's prompts and uploads.

    Only the first `seconds` of an uploaded video are checked, because the job uses no more of it.
    """

    prompts: tuple[str, ...]
    uploads: tuple[InputImage | Footage, ...]
    seconds: float


@dataclass(frozen=True)
class CheckFrames(Check):
    """Check frames of a file that the server has made, and return the file."""

    file: Input[Any]
