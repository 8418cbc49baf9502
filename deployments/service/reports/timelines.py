"""Build a job's timeline, which says when each step waited and ran.

Each finished step has a receipt in the job's database row. For the other steps, the job's dispatcher is asked.
"""

import re
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from typing import Annotated, Literal, TypedDict, cast

from pydantic import Field

from aiprod_components.errors import InvalidRequestError, NotFoundError, shown
from deployments.jobs.db.threads import in_database_thread
from deployments.jobs.oversight import Oversight
from deployments.jobs.records import IN_PROGRESS, Job
from deployments.jobs.selection import Selection
from deployments.messages.activity import SentStep
from deployments.service.auth import OPERATOR, Caller
from deployments.service.documents.videos import Status
from deployments.storage.stores import Storage

SHORT_ID = re.compile(r"video_[0-9a-f]{1,31}")  # an abbreviated job id; a whole id has 32 hex digits

# A function that takes job ids, and asks the dispatchers which steps they have sent to stages. It returns the steps by job id.
FindSteps = Callable[[Sequence[str]], Awaitable[Mapping[str, Sequence[SentStep]]]]


class TimelineStep(TypedDict):
    """One step of a job: when its inputs were ready, how long it then waited for a replica, and how long it ran."""

    step: str
    stage: str
    state: Literal["waiting", "running", "done", "cached"]
    attempt: int
    replica: Annotated[str | None, Field(description="The replica that ran the step. It is known once the step has finished.")]
    at_seconds: Annotated[float, Field(description="The time from the job's `queued_at` until the step's inputs were ready.")]
    waited_seconds: Annotated[float, Field(description="How long the step waited for a replica, including waits between sampler steps.")]
    ran_seconds: Annotated[float, Field(description="How long the step ran, on the GPU and on the CPU together.")]


class Timeline(TypedDict):
    """How a job spent its time. It contains neither the job's prompt nor its media. Durations count from `queued_at`."""

    id: str
    tenant: str
    model: str
    pipeline: str
    status: Status
    error: Annotated[str | None, Field(description="The code of a failed job's error.")]
    queued_at: Annotated[float, Field(description="When the job was created, or when an operator last retried it.")]
    seconds: Annotated[float, Field(description="The time from `queued_at` until the job ended, or until now if it has not ended.")]
    queue_seconds: Annotated[float, Field(description="The time from `queued_at` until a dispatcher claimed the job.")]
    steps: list[TimelineStep]


class TimelineList(TypedDict):
    """The timelines of running jobs, oldest first, followed by those of the jobs that ended most recently."""

    object: Literal["list"]
    tenant: Annotated[str | None, Field(description="The tenant whose jobs are listed, or null if the list covers all tenants.")]
    data: list[Timeline]


class Timelines:
    """Shows callers the timelines of their tenant's jobs, and operators those of all."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage

    async def latest(self, limit: int, find_steps: FindSteps, *, caller: Caller) -> TimelineList:
        tenant = _visible_tenant(caller)
        jobs = await in_database_thread(self._storage.live.latest, tenant, limit)
        return TimelineList(object="list", tenant=tenant, data=await _describe(jobs, find_steps))

    async def get(self, video_id: str, find_steps: FindSteps, *, caller: Caller) -> Timeline:
        job = await in_database_thread(self._find, video_id, _visible_tenant(caller))
        if job is None:
            message = f"there is no video {shown(video_id)}; it may be deleted or have expired"
            raise NotFoundError(message, field="video_id")
        (timeline,) = await _describe([job], find_steps)
        return timeline

    def _find(self, video_id: str, tenant: str | None) -> Job | None:
        """Return a tenant's job by its id or the beginning of it. Raises InvalidRequestError."""
        if not SHORT_ID.fullmatch(video_id):
            job = self._storage.jobs.get(video_id)
            return job if job is not None and tenant in (None, job.tenant) else None
        selection = Selection(id=video_id, tenant=tenant)
        jobs, has_more = Oversight(self._storage.database).page(selection, None, 1)
        if has_more:
            message = f"{video_id} begins several ids; type more of it"
            raise InvalidRequestError(message, field="video_id")
        return jobs[0] if jobs else None


def _visible_tenant(caller: Caller) -> str | None:
    return None if OPERATOR in caller.scopes else caller.tenant


async def _describe(jobs: Sequence[Job], find_steps: FindSteps) -> list[Timeline]:
    claimed = [job.id for job in jobs if job.status == IN_PROGRESS]
    sent = await find_steps(claimed) if claimed else {}
    return [timeline_of(job, sent.get(job.id, ()), now=time.time()) for job in jobs]


def timeline_of(job: Job, sent: Sequence[SentStep], *, now: float) -> Timeline:
    end = max(job.completed_at or now, job.queued_at)
    seconds = end - job.queued_at
    queue_seconds = min((job.started_at or end) - job.queued_at, seconds)
    steps = [*_finished_steps(job, queue_seconds), *_other_steps(job, sent, seconds)]
    for step in steps:  # the clocks of replicas may differ from the database's
        latest = seconds - step["waited_seconds"] - step["ran_seconds"]
        step["at_seconds"] = round(max(min(step["at_seconds"], latest), queue_seconds), 4)
    return Timeline(
        id=job.id,
        tenant=job.tenant,
        model=job.family,
        pipeline=job.pipeline,
        status=cast(Status, job.shown_status),
        error=None if job.error is None else job.error["code"],
        queued_at=job.queued_at,
        seconds=round(seconds, 4),
        queue_seconds=round(queue_seconds, 4),
        steps=sorted(steps, key=lambda step: step["at_seconds"]),
    )


def _finished_steps(job: Job, queue_seconds: float) -> Iterator[TimelineStep]:
    """Place the receipts. One without a time, as of a cached result, follows the one before it."""
    at = queue_seconds
    for receipt in job.receipts:
        waited = receipt["queued_seconds"]
        ran = receipt["run_seconds"] + receipt.get("host_seconds", 0.0)
        if "ended_at" in receipt:
            at = receipt["ended_at"] - job.queued_at - waited - ran
        yield TimelineStep(
            step=receipt["step"],
            stage=receipt["stage"],
            state="cached" if receipt["cache_hit"] else "done",
            attempt=receipt["attempt"],
            replica=receipt["replica"] or None,
            at_seconds=at,
            waited_seconds=waited,
            ran_seconds=round(ran, 4),
        )
        at += waited + ran


def _other_steps(job: Job, sent: Sequence[SentStep], seconds: float) -> Iterator[TimelineStep]:
    """Place the steps whose receipts are not in the job's row yet."""
    stored = {receipt["step"] for receipt in job.receipts if receipt["attempt"] == job.attempt}
    for step in sent:
        if step["state"] == "done" and step["step"] in stored:
            continue
        # A step says late that it has begun. Until then only a wait that is certain counts.
        waited = step["waited_seconds"]
        ran = 0.0 if step["state"] == "waiting" else max(step["seconds"] - waited, 0.0)
        yield TimelineStep(
            step=step["step"],
            stage=step["stage"],
            state=step["state"],
            attempt=job.attempt,
            replica=None,
            at_seconds=seconds - step["age"],
            waited_seconds=round(waited, 4),
            ran_seconds=round(ran, 4),
        )
