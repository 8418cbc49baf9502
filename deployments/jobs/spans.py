"""Record a job's trace spans: the job itself, its time in the queue, and each attempt."""

import time
from collections.abc import Sequence

from deployments.jobs.records import CANCELLED, COMPLETED, FAILED, Claim, Job
from deployments.telemetry import span_names
from deployments.telemetry.spans import Span, TraceContext
from deployments.telemetry.traces import attempt_context, is_recorded, job_context, record

LOST = "lost"  # outcome of an attempt whose job another dispatcher has taken over


def record_job(job: Job) -> None:
    """Record the span of an ended job, from its creation to its end.

    Cancelling a job twice calls this twice. Both calls record the same span, with the same id.
    """
    context = job_context(job.traceparent, job.id)  # the trace id and span id of the job's own span
    # `is_recorded` tells whether the trace is sampled and exported, not whether the span was already recorded.
    if context is None or not is_recorded(context) or job.completed_at is None:
        return
    attributes = {
        span_names.OPERATION: span_names.GENERATE_CONTENT,
        span_names.PROVIDER: span_names.SERVICE,
        span_names.MODEL: job.family,
        span_names.OUTPUT_TYPE: span_names.VIDEO,
        span_names.SEED: job.record.get("seed"),
        span_names.RESPONSE_ID: job.id,
        span_names.FINISH_REASONS: [job.status],
        span_names.JOB_ID: job.id,
        span_names.PIPELINE: job.pipeline,
        span_names.STATUS: job.status,
        span_names.ATTEMPTS: job.attempt,
        span_names.COST: job.cost,
        span_names.WAIT_SECONDS: (job.started_at or job.completed_at) - job.created_at,
    }
    parent = TraceContext.parse(job.traceparent)
    error = None if job.error is None else job.error["code"]
    events = () if job.started_at is None else ((span_names.STARTED, job.started_at),)
    name = span_names.JOB.format(model=job.family)
    record(Span(name, context, parent, job.created_at, job.completed_at, attributes, events, error))


def record_queue(job: Job) -> None:
    """Record how long a job waited, when it is claimed for the first time."""
    parent = job_context(job.traceparent, job.id)
    if parent is not None and job.attempt == 1 and job.started_at is not None:
        record(Span(span_names.QUEUE, parent.child("queue"), parent, job.created_at, job.started_at, {span_names.JOB_ID: job.id}))


def attempt_trace_context(job: Job) -> TraceContext | None:
    return attempt_context(job.traceparent, job.id, job.attempt)


def record_planning(job: Job, started: float) -> None:
    """Record the span for planning a claimed job and reading its uploads. In traces, this span is named `assign`."""
    if (parent := attempt_trace_context(job)) is not None:
        record(Span(span_names.PLANNING, parent.child(), parent, started, time.time(), {span_names.JOB_ID: job.id}))


def record_attempt(job: Job, started: float, outcome: str, *, cached: Sequence[str] = (), by: str | None = None) -> None:
    """Record an attempt that has ended. `cached` are the steps whose results were in the result cache."""
    context = attempt_trace_context(job)
    parent = job_context(job.traceparent, job.id)
    if context is None or not is_recorded(context):
        return
    attributes = {
        span_names.JOB_ID: job.id,
        span_names.ATTEMPT_NUMBER: job.attempt,
        span_names.OUTCOME: outcome,
        span_names.KEPT_STEPS: list(cached),
        span_names.DISPATCHER: by or job.owner,
    }
    error = None if outcome in (COMPLETED, CANCELLED) else outcome
    record(Span(span_names.ATTEMPT, context, parent, started, time.time(), attributes, error=error))


def record_reaped(job: Job) -> None:
    """Record an attempt whose dispatcher is gone. Its start is unknown, so the span begins with the job's first claim."""
    record_attempt(job, job.started_at or job.created_at, LOST, by="reaper")
    if job.status == FAILED:
        record_job(job)


def claim_fields(claim: Claim, traceparent: str | None) -> dict[str, str]:
    """Return the fields of log lines about an attempt."""
    context = TraceContext.parse(traceparent)
    return {"job": claim.id, "attempt": str(claim.attempt)} | ({} if context is None else {"trace_id": context.trace_id})
