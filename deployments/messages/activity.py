"""Define the statistics on stages and running steps that a dispatcher sends to the ingress."""

from typing import Literal, TypedDict

WINDOW_SECONDS = 60.0  # utilization and waiting times are measured over this sliding window

StepState = Literal["waiting", "running", "done"]


class StageActivity(TypedDict, total=False):
    """Describes the load that one dispatcher's jobs put on a stage. The loads of several dispatchers add up.

    running, queued   the steps that have begun, and those that wait to begin
    busy_seconds      the time on the device, within the window
    waits             the steps whose wait is known: under way, or ended within the window
    waited_seconds    the sum of these waits
    feeds             the families and stages that have taken its results since the dispatcher began
    """

    running: int
    queued: int
    busy_seconds: float
    waits: int
    waited_seconds: float
    feeds: list[tuple[str, str]]


Activity = dict[str, dict[str, StageActivity]]  # by family and stage


class SentStep(TypedDict):
    """Describes a step that was sent to its stage `age` seconds ago, and has taken `seconds`, waiting included."""

    step: str
    stage: str
    state: StepState
    age: float
    seconds: float
    waited_seconds: float
