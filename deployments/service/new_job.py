"""Build the job that is stored for a planned request."""

import secrets
from dataclasses import replace

from aiprod_components.pipelines.features.drafts import steps_shared_with_video
from aiprod_components.pipelines.request.storage import dump_request
from aiprod_components.plan import Plan, cost_of
from deployments.jobs.records import DEADLINE_SECONDS, EXTENDED_FROM, FINISHED_FROM, IS_PARTIAL, METADATA, NewJob
from deployments.jobs.work import graph_of, to_text
from deployments.service.documents.videos import describe_request
from deployments.service.parsing.request_reader import PlannedRequest


def new_job(planned: PlannedRequest, *, tenant: str) -> tuple[NewJob, dict[str, bytes]]:
    """Return the job to store, and the bytes of its uploads by their SHA-256 digests."""
    # `record` is the whole request, for the dispatcher. `requested` becomes `shown`, the part that clients see.
    record, media = dump_request(planned.request)
    requested = describe_request(planned.request, planned.plan, warnings=planned.warnings)
    if planned.stream:
        requested["stream"] = True
    job = NewJob(
        id=f"video_{secrets.token_hex(16)}",
        tenant=tenant,
        family=planned.family.name,
        pipeline=planned.request.pipeline,
        record=record,
        shown=dict(requested),
        cost=cost_of(planned.plan),
        priority=planned.priority,
        webhook_url=planned.webhook_url,
        work=to_text(graph_of(planned.plan)),
        end_user=planned.user,
    )
    if planned.metadata:
        job = replace(job, shown={**job.shown, METADATA: dict(planned.metadata)})
    if planned.deadline_seconds is not None:
        job = replace(job, shown={**job.shown, DEADLINE_SECONDS: planned.deadline_seconds})
    # A "loss" is input that could not be used in full. Repeating the request then needs `allow_partial`, unless only
    # the size was affected: the repeated request states the resulting size.
    if any(loss.field != "size" for loss in planned.losses):
        job = replace(job, shown={**job.shown, IS_PARTIAL: True})
    if planned.extends is not None:
        job = replace(job, shown={**job.shown, EXTENDED_FROM: planned.extends})
    if planned.finishes is not None:
        job = _as_draft_finish(job, planned.plan, *planned.finishes)
    return job, media


def _as_draft_finish(job: NewJob, plan: Plan, draft_id: str, draft: Plan) -> NewJob:
    """Return `job` as the job that finishes a draft: its work and cost leave out what the draft has already computed."""
    # `lasting` names the steps whose results the draft has stored, and `done` has their units of work.
    whole = graph_of(plan)
    lasting = {step.name for step in steps_shared_with_video(draft)}
    done = {task.step: task.units for task in graph_of(draft).tasks if task.step in lasting}
    remaining_tasks = (replace(task, units=task.units - done.get(task.step, 0.0)) for task in whole.tasks)
    left = replace(whole, tasks=tuple(remaining_tasks))
    fraction = sum(task.units for task in left.tasks) / sum(task.units for task in whole.tasks)
    return replace(job, shown={**job.shown, FINISHED_FROM: draft_id}, cost=fraction * job.cost, work=to_text(left))
