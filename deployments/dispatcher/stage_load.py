"""Measure how busy each stage is, how long steps wait for it, and which stages get its results.

The dispatcher notes when it sends each step. While the step runs, its replica sends progress reports, which say
for how many seconds the step has used the device. All points in time are read from the dispatcher's clock.

The timings of finished steps alone would not be enough: a large model's step takes minutes, and a cancelled step
leaves no timings. The dispatcher does not ask the replicas either, since any call wakes a stage that is scaled to zero.
"""

import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from itertools import pairwise
from typing import NamedTuple

from aiprod_components.plan import split_stage_id
from deployments.jobs.records import StepReceipt
from deployments.messages.activity import WINDOW_SECONDS, Activity, SentStep, StepState

# A step without a progress report counts as waiting only once this time has passed since it was sent. Before that, it may
# already be running, since the first report comes with a delay.
MIN_COUNTED_WAIT_SECONDS = 1.0

FamilyAndStage = tuple[str, str]  # a family and its stage


class ProgressPoint(NamedTuple):
    """Records one report of a step: by the time `at`, the step had spent `worked` seconds on its device."""

    at: float
    worked: float


@dataclass
class TimedStep:
    """Holds the timing of one call to a stage."""

    name: str
    family: str
    stage: str
    sent_at: float
    last_report_at: float | None = None
    ended_at: float | None = None
    points: list[ProgressPoint] = field(default_factory=list[ProgressPoint])  # its progress over time
    receipt: StepReceipt | None = None  # its final timings, once it has ended

    @property
    def state(self) -> StepState:
        if self.ended_at is not None:
            return "done"
        return "waiting" if self.last_report_at is None else "running"

    def add_point(self, at: float, worked: float) -> None:
        """Add a report. With the first report, also add the step's estimated start, `worked` seconds earlier."""
        if not self.points:
            self.points.append(ProgressPoint(at - worked, 0.0))
        self.points.append(ProgressPoint(at, worked))

    def busy_seconds(self, since: float, until: float) -> float:
        """Return the seconds that the step spent on its device between the times `since` and `until`.

        The work between two reports is assumed to be spread evenly over the time between them.
        """
        points = self.points
        if self.receipt is not None:  # reports may have included work on the host
            points = [ProgressPoint(at, min(worked, self.receipt["run_seconds"])) for at, worked in points]
        elif points and self.ended_at is None:  # still running: extrapolate from the last two reports
            before, last = points[-2:]
            points = [*points, ProgressPoint(2 * last.at - before.at, 2 * last.worked - before.worked)]
        seconds = 0.0
        for begin, end in pairwise(points):
            overlap = min(end.at, until) - max(begin.at, since)
            if overlap > 0:
                seconds += (end.worked - begin.worked) * overlap / (end.at - begin.at)
        return seconds

    def waited_seconds(self, now: float) -> float | None:
        """Return the wait so far, also between sampler steps, or None if it is not known yet."""
        if self.receipt is not None:
            return self.receipt["queued_seconds"]
        if self.points:
            return max(self.points[-1].at - self.sent_at - self.points[-1].worked, 0.0)
        waited = (self.last_report_at or self.ended_at or now) - self.sent_at
        return waited if waited >= MIN_COUNTED_WAIT_SECONDS else None


class StepTimer:
    """Times the steps of one attempt at a job of `family`, and notes the `paths` of their inputs."""

    def __init__(self, family: str, clock: Callable[[], float] = time.monotonic) -> None:
        self.steps: list[TimedStep] = []
        self.paths: set[tuple[FamilyAndStage, FamilyAndStage]] = set()
        self._family = family
        self._clock = clock
        self._latest: dict[str, TimedStep] = {}  # a further try sends a step again

    def note_sent(self, name: str, stage_id: str, sources: Iterable[str] = ()) -> None:
        """Note that a step goes to a stage, with inputs from the stages `sources`."""
        self.note_end(name)
        family, stage = split_stage_id(stage_id, family=self._family)
        self._latest[name] = TimedStep(name, family, stage, self._clock())
        self.steps.append(self._latest[name])
        for source in set(sources) - {stage_id}:
            self.paths.add((split_stage_id(source, family=self._family), (family, stage)))

    def note_progress(self, name: str, worked: float) -> None:
        step = self._latest.get(name)
        if step is None or step.ended_at is not None:
            return
        step.last_report_at = self._clock()
        if worked > (step.points[-1].worked if step.points else 0.0):  # reports can overtake
            step.add_point(step.last_report_at, worked)

    def note_end(self, name: str) -> None:
        if (step := self._latest.get(name)) is not None and step.ended_at is None:
            step.ended_at = self._clock()

    def note_receipt(self, receipt: StepReceipt) -> None:
        """Take a receipt. It may come twice, and before or after the end of its call."""
        step = self._latest.get(receipt["step"])
        if step is not None and step.receipt is None:
            step.receipt = receipt
            step.ended_at = step.ended_at or self._clock()
            step.add_point(step.ended_at, receipt["run_seconds"])

    def end_all(self) -> None:
        for name in self._latest:
            self.note_end(name)

    def describe(self) -> list[SentStep]:
        now = self._clock()
        return [
            SentStep(
                step=step.name,
                stage=step.stage,
                state=step.state,
                age=now - step.sent_at,
                seconds=(step.ended_at or now) - step.sent_at,
                waited_seconds=step.waited_seconds(now) or 0.0,
            )
            for step in self._latest.values()
        ]


class StageLoad:
    """Adds up the steps of live attempts, and of those that have ended within the window."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._ended: deque[tuple[float, StepTimer]] = deque()
        self._paths: set[tuple[FamilyAndStage, FamilyAndStage]] = (
            set()
        )  # the pairs of stages that results passed between, in all ended attempts

    def keep(self, times: StepTimer) -> None:
        """Remember an attempt that has ended."""
        now = self._clock()
        self._ended.append((now, times))
        self._paths |= times.paths
        while self._ended[0][0] < now - WINDOW_SECONDS:
            self._ended.popleft()

    def measure(self, live: Iterable[StepTimer]) -> Activity:
        """Return the busy seconds and the waits of each stage, and the stages that it has fed."""
        now = self._clock()
        since = now - WINDOW_SECONDS
        by_stage: dict[FamilyAndStage, list[TimedStep]] = defaultdict(list)
        paths = set(self._paths)
        for times in (*live, *(times for _, times in self._ended)):
            paths |= times.paths
            for step in times.steps:
                if step.ended_at is None or step.ended_at > since:
                    by_stage[step.family, step.stage].append(step)
        activity: Activity = {}
        for (family, stage), steps in by_stage.items():
            all_waits = (step.waited_seconds(now) for step in steps)
            waits = [wait for wait in all_waits if wait is not None]
            activity.setdefault(family, {})[stage] = {
                "busy_seconds": sum(step.busy_seconds(since, now) for step in steps),
                "waits": len(waits),
                "waited_seconds": sum(waits),
            }
        for (family, stage), target in sorted(paths):
            source = activity.setdefault(family, {}).setdefault(stage, {})
            source.setdefault("feeds", []).append(target)
        return activity
