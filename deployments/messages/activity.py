"""Define the statistics that a dispatcher sends to the ingress, which shows users the stages' load and a job's timeline."""

from typing import Literal, TypedDict

WINDOW_SECONDS = 60.0  # utilization and waiting times are measured over this sliding window

StepState = Literal["waiting", "running", "done"]


class StageActivity(TypedDict, total=False):
    """Describes the load that one dispatcher's jobs put on a stage. The loads of several dispatchers add up.

    running         the number of steps that have begun and not ended
    queued          the number of steps that wait to begin
    busy_seconds    the time that steps have spent on the device in the last WINDOW_SECONDS
    waited_seconds  the total time that steps have waited to begin; it covers the unfinished steps, and the steps that
                    ended in the last WINDOW_SECONDS
    waits           the number of steps that `waited_seconds` covers
    feeds           the stages that have received this stage's results since the dispatcher started, each as (family, stage)
    """

    running: int
    queued: int
    busy_seconds: float
    waits: int
    waited_seconds: float
    feeds: list[tuple[str, str]]


Activity = dict[str, dict[str, StageActivity]]  # by family and stage


class SentStep(TypedDict):
    """Describes a step that a dispatcher has sent to its stage."""

    step: str
    stage: str
    state: StepState
    age: float  # seconds since it was sent
    seconds: float  # from sending until its end, or until now; includes `waited_seconds`
    waited_seconds: float
