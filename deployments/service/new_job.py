"""Turn a validated and planned request into the job that is stored in the database."""

import secrets
from collections.abc import Iterable
from dataclasses import replace

from aiprod_components.pipelines.features.drafts import steps_shared_with_video
from aiprod_components.pipelines.request.storage import dump_request
from aiprod_components.plan import Plan, cost_of
from deployments.jobs.records import (
    DEADLINE_SECONDS,
    EXTENDED_FROM,
    FINISHED_FROM,
    INPUT_VIDEOS,
    IS_PARTIAL,
    METADATA,
    WAITING_FOR,
    AwaitedVideo,
    NewJob,
)
from deployments.jobs.work import task_graph_of, tasks_to_text
from deployments.service.documents.videos import describe_request
from deployments.service.input_videos import LATENTS, awaited_among
from deployments.service.parsing.planned_request import PlannedRequest


def new_job(planned: PlannedRequest, *, tenant: str) -> tuple[NewJob, dict[str, bytes]]:
    """Return the job to store, and the bytes of its uploads by their SHA-256 digests."""
    # A job holds its request twice. `record` is the whole request, for the dispatcher. `shown` is what clients see.
    record, media = dump_request(planned.request)
    shown = describe_request(planned.request, planned.plan, warnings=planned.warnings)
    if planned.stream:
        shown["stream"] = True
    job = NewJob(
        id=f"video_{secrets.token_hex(16)}",
        tenant=tenant,
        family=planned.family.name,
        pipeline=planned.request.pipeline,
        record=record,
        shown=dict(shown),
        cost=cost_of(planned.plan),
        priority=planned.priority,
        webhook_url=planned.webhook_url,
        work=tasks_to_text(task_graph_of(planned.plan)),  # the compute that each step needs
        end_user=planned.user,
    )
    if planned.metadata:
        job = replace(job, shown={**job.shown, METADATA: dict(planned.metadata)})
    if planned.deadline_seconds is not None:
        job = replace(job, shown={**job.shown, DEADLINE_SECONDS: planned.deadline_seconds})
    # A "loss" is a warning that part of the input is not used. IS_PARTIAL records that repeating the request needs
    # `allow_partial`, for when a client asks for the job's request to send it again (`stored_requests.py`).
    # A changed size is exempt, because the repeated request names the resulting size.
    if any(loss.field != "size" for loss in planned.losses):
        job = replace(job, shown={**job.shown, IS_PARTIAL: True})
    if planned.extends is not None:
        job = _as_extension(job, *planned.extends)
    if planned.finishes is not None:
        job = _as_draft_finish(job, planned.plan, *planned.finishes)
    return _with_input_videos(job, planned, uploads=media.values()), media


def _with_input_videos(job: NewJob, planned: PlannedRequest, *, uploads: Iterable[bytes]) -> NewJob:
    """Return `job` with the videos that it takes as files, and those that it must wait for. A remix inherits placeholders too."""
    awaited = awaited_among(uploads)
    inputs = [*planned.input_videos, *(each.source for each in awaited)]
    if planned.extends is not None and planned.awaits_source:
        awaited.append(AwaitedVideo(planned.extends[0], LATENTS))
    lists = {INPUT_VIDEOS: inputs, WAITING_FOR: [each.source for each in awaited]}
    return replace(job, shown=job.shown | {name: list(dict.fromkeys(ids)) for name, ids in lists.items() if ids}, awaited=tuple(awaited))


def _as_extension(job: NewJob, source_id: str, source: Plan) -> NewJob:
    """Return `job` as an extension, which costs what it adds: a video and its extensions together cost as much as the longest."""
    return replace(job, shown={**job.shown, EXTENDED_FROM: source_id}, cost=job.cost - cost_of(source))


def _as_draft_finish(job: NewJob, plan: Plan, draft_id: str, draft: Plan) -> NewJob:
    """Return `job` as the job that finishes a draft: its work and cost leave out what the draft has already computed."""
    whole = task_graph_of(plan)
    stored_steps = {step.name for step in steps_shared_with_video(draft)}  # the steps whose results the draft has stored
    units_done = {task.step: task.units for task in task_graph_of(draft).tasks if task.step in stored_steps}
    remaining_tasks = (replace(task, units=task.units - units_done.get(task.step, 0.0)) for task in whole.tasks)
    left = replace(whole, tasks=tuple(remaining_tasks))
    fraction = sum(task.units for task in left.tasks) / sum(task.units for task in whole.tasks)
    return replace(job, shown={**job.shown, FINISHED_FROM: draft_id}, cost=fraction * job.cost, work=tasks_to_text(left))
