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
    """A call to the moderator. It adds nothing to a job's cost, because the client did not ask for the check."""

    stage: ClassVar[str] = MODERATOR

    def work(self, grid: LatentGrid) -> Work:
        return Work(0, 0, 0)  # no network passes, no tokens, no output bytes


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
    """Check frames of a generated video or image. The verdict goes into the receipt, and the result is `file`, unchanged."""

    file: Input[Any]  # the result of the step that made the video or image
    npy_frame_rate: float | None = None  # set if the file is an npy, which does not state its frame rate
    cuts: tuple[float, ...] = ()  # the seconds at which a film's shots begin; each is checked, however short it is
