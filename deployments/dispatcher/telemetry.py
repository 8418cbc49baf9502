"""Record a dispatcher's metrics and trace spans. The dispatcher calls a method here for each event of a job."""

import time
from collections.abc import Iterable, Sequence

from prometheus_client.metrics_core import Metric as MetricFamily

from aiprod_components.families.base import Family
from aiprod_components.pipelines import PIPELINES
from aiprod_components.stages import stages_of
from deployments.dispatcher.first_series import REQUEUED_OUTCOME, list_series
from deployments.jobs import spans as job_spans
from deployments.jobs.records import CANCELLED, COMPLETED, FAILED, FINAL, Job, StepReceipt
from deployments.jobs.spans import LOST
from deployments.messages.orders import Report
from deployments.scheduling.job_priority import JobClass
from deployments.telemetry import metric_table
from deployments.telemetry.registry import Registry


class DispatcherTelemetry:
    """Counts a dispatcher's events, and records the spans of its jobs and attempts. `owner` is the dispatcher's name."""

    def __init__(self, owner: str, families: Iterable[Family] = ()) -> None:
        self._registry = Registry(metric_table.DISPATCHER_METRICS, label=metric_table.DISPATCHER)
        self._owner = owner
        for family in families:
            # Create each Prometheus series in advance, with the value 0; `first_series.py` explains why.
            # Take all pipelines of the architecture, because a LoRA that is added later may enable more of them.
            pipelines = (*family.architecture.pipelines, *family.plugins.pipeline_names)
            self._registry.create_series(list_series(family.name, pipelines, stages_of(family)))

    def create_stranded_series(self, families: Iterable[str]) -> None:
        """Create the JOBS_ENDED series for families that this server does not serve.

        Queued jobs of such a family are "stranded", and may fail. With the series in place, Prometheus counts those failures.
        """
        for family in families:
            series = list_series(family, PIPELINES, stages=())
            # Each series is a pair of a metric and its labels.
            self._registry.create_series(each for each in series if each[0] is metric_table.JOBS_ENDED)

    def figures(self) -> list[MetricFamily]:
        """Return the current values of all metrics, for a scrape."""
        return self._registry.collect(self._owner)

    def claimed(self, job: Job) -> None:
        """Record how long a job waited in the queue.

        Every claim gets a span. The histogram WAIT_SECONDS gets only the first attempts of interactive (non-batch) jobs.
        """
        job_spans.record_queue(job)
        if job.attempt == 1 and job.started_at is not None and job.job_class is JobClass.INTERACTIVE:
            self._registry.observe(metric_table.WAIT_SECONDS, job.started_at - job.queued_at, family=job.family)

    def reported(self, report: Report) -> None:
        """Record a finished step's timings and sizes, even if its job has already ended.

        A `Report` is a replica's progress message. Only a step's last report has a receipt, and the others are ignored.
        """
        receipt = report.receipt
        if receipt is None:
            return
        labels = {"family": report.job.family, "stage": report.stage}
        self._registry.observe(metric_table.STAGE_SECONDS, receipt["run_seconds"], **labels)
        self._registry.observe(metric_table.HOST_SECONDS, receipt.get("host_seconds", 0.0), **labels)
        # Record the wait only for interactive jobs. An alert watches this metric, and batch jobs are meant to wait.
        if report.job.priority.job_class is JobClass.INTERACTIVE:
            self._registry.observe(metric_table.STAGE_WAIT, receipt["queued_seconds"], **labels)
        self._registry.add(metric_table.GPU_SECONDS, receipt["run_seconds"] * receipt["gpus"], **labels)
        for size in report.batches:
            self._registry.observe(metric_table.BATCH_SIZE, size, **labels)
        self._registry.add(metric_table.STORED_BYTES, report.kept_bytes, family=report.job.family, kind="step")
        if report.published is not None:
            published = sum(size for _, size in report.published.files.values())
            self._registry.add(metric_table.STORED_BYTES, published, family=report.job.family, kind="video")

    def attempt_ended(self, job: Job, now: Job | None, began: float, *, hits: Sequence[StepReceipt], is_lost: bool) -> None:
        """Handle the end of an attempt at `job`. `now` is the job's row (None: deleted); `is_lost`: another dispatcher has the claim.

        `hits` are the receipts of the steps whose results were cached.
        """
        outcome = _outcome(job, now, is_lost=is_lost)
        job_spans.record_attempt(job, began, outcome, cached=[receipt["step"] for receipt in hits])
        self._registry.add(metric_table.ATTEMPTS, family=job.family, outcome=outcome)
        if outcome == LOST:
            self._registry.add(metric_table.LEASE_LOSSES, reason="taken")
        for receipt in hits:
            self._registry.add(metric_table.CACHE_HITS, family=job.family, stage=receipt["stage"])
        if outcome in FINAL:
            self._ended(now or job, outcome)

    def reaped(self, found: Iterable[Job]) -> None:
        """Handle jobs that this dispatcher took back because their lease had expired."""
        for job in found:
            self._registry.add(metric_table.LEASE_LOSSES, reason="expired")
            job_spans.record_reaped(job)
            if job.status == FAILED:
                self._count(job, FAILED)

    def stranded(self, failed: Iterable[Job]) -> None:
        """Count jobs that this dispatcher has failed in the queue."""
        for job in failed:
            self._ended(job, FAILED)

    def delivered(self, result: str) -> None:
        self._registry.add(metric_table.DELIVERIES, result=result)

    def _ended(self, job: Job, status: str) -> None:
        self._count(job, status)
        if status != CANCELLED:  # the API records the span of a job that it cancels
            job_spans.record_job(job)
        if status == COMPLETED:
            seconds = (job.completed_at or time.time()) - job.queued_at
            if job.job_class is JobClass.INTERACTIVE:  # the job of a batch is meant to wait
                self._registry.observe(metric_table.JOB_SECONDS, seconds, family=job.family, pipeline=job.pipeline)
            for finding in (job.output or {}).get("findings") or ():
                self._registry.add(metric_table.FINDINGS, family=job.family, kind=finding["kind"])

    def _count(self, job: Job, status: str) -> None:
        reason = "" if job.error is None else job.error["code"]
        self._registry.add(metric_table.JOBS_ENDED, family=job.family, pipeline=job.pipeline, status=status, reason=reason)


def _outcome(job: Job, now: Job | None, *, is_lost: bool) -> str:
    if now is None or (now.status == CANCELLED and now.attempt == job.attempt):
        return CANCELLED
    if now.attempt == job.attempt and now.status == COMPLETED:
        return COMPLETED  # only this dispatcher can have written it, even if the database's answer was lost
    if is_lost or now.attempt != job.attempt:
        return LOST
    return now.status if now.status in FINAL else REQUEUED_OUTCOME
