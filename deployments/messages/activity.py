"""What a dispatcher tells the ingress about the stages and its jobs' steps, as plain data."""

from typing import Literal, TypedDict

WINDOW_SECONDS = 60.0  # over which busy shares and waits are measured

StepState = Literal["waiting", "running", "done"]


class StageActivity(TypedDict, total=False):
    """A stage's load by one dispatcher's jobs. Those of several dispatchers add up.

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
    """A step that was sent to its stage `age` seconds ago, and has taken `seconds` with its wait."""

    step: str
    stage: str
    state: StepState
    age: float
    seconds: float
    waited_seconds: float
