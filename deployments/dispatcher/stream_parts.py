"""the parts of a job's stream, once they may be shown -> the artifact store, where the ingress finds them

A part is written once, and belongs to the job and not to an attempt: its clients go on at the same byte, whoever dies.
"""

from aiprod_components.calls.stream import EncodePart, StreamPart
from aiprod_components.plan import Plan
from deployments.jobs.records import Claim, Job
from deployments.storage.artifacts import part_key
from deployments.storage.stores import Storage


class StreamParts:
    """The parts of one job; most jobs have none. Every method blocks."""

    def __init__(self, job: Job, plan: Plan, storage: Storage, *, are_checked: bool) -> None:
        self._job, self._plan, self._storage, self._are_checked = job, plan, storage, are_checked
        self.numbers = {step.name: step.call.number for step in plan.steps if isinstance(step.call, EncodePart)}  # by their steps

    def needless_steps(self, *, has_video: bool) -> set[str]:
        """Return the steps and checks of the parts that are there. A stream that has not begun needs none beside a finished video."""
        there = {name for name, number in self.numbers.items() if self._is_there(number)}
        there = set(self.numbers) if has_video and not there else there
        return there | {step.name for step in self._plan.steps if not there.isdisjoint(step.inputs)}

    def release(self, part: StreamPart) -> None:
        if not self._is_there(part.number):
            self._storage.artifacts.put(self._key(part.number), part.added, media_type="video/mp4")
        self._storage.jobs.report(Claim.of(self._job))  # a new version of the row wakes the stream's clients

    def _is_there(self, number: int) -> bool:
        return self._storage.artifacts.stat(self._key(number)) is not None

    def _key(self, number: int) -> str:
        return part_key(self._job.id, number, is_checked=self._are_checked)
