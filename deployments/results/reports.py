"""Add the results in finished steps' reports to the index, where other attempts and requests can find them."""

from collections.abc import Iterable, Sequence
from dataclasses import asdict
from typing import Any

from deployments.jobs.records import COMPLETED, IN_PROGRESS, StepReceipt
from deployments.messages.orders import Report
from deployments.results.index import CachedResult, Key, ResultIndex
from deployments.storage.artifacts import job_folder, video_prefix
from deployments.storage.stores import Storage


def record_reports(reports: Iterable[Report], storage: Storage) -> None:
    """Index the results that stages have written."""
    results: dict[Key, CachedResult] = {}
    for report in reports:
        job = report.job
        if report.kept_bytes:
            written = {name: text for name in ("text", "warning") if (text := (report.receipt or {}).get(name))}
            results[_key_of(report)] = CachedResult(job.location, report.kept_bytes, written)
        is_signed = job.publish is not None and job.publish.provenance is not None
        if report.published is not None and not is_signed:  # a signed video names its job, so it answers no other request
            results[_key_of(report)] = CachedResult(report.published.prefix, 0, asdict(report.published) | shape_in([report.receipt]))
    ResultIndex(storage.database).record(results)


def take_reports(reports: Sequence[Report], storage: Storage) -> None:
    """Index what still has an owner, and remove the rest: a job may be deleted while its stages write and report."""
    claim = reports[0].job.claim
    job = storage.jobs.get(claim.id)
    if job is None:
        storage.artifacts.delete_under(job_folder(claim.id))
    if job is None or job.attempt != claim.attempt or job.status not in (IN_PROGRESS, COMPLETED):
        if any(report.published is not None for report in reports):
            storage.artifacts.delete_under(video_prefix(claim.id, claim.attempt))
        reports = [report for report in reports if report.published is None]
    # Record first: if an owner is deleted after the check below, that deletion finds the rows.
    record_reports(reports, storage)
    index = ResultIndex(storage.database)
    keys = set(map(_key_of, reports))
    if files := [file for key in keys - index.owned(keys) for file in key.files]:
        index.forget(files)
        storage.artifacts.delete(*files)


def shape_in(receipts: Sequence[StepReceipt | None]) -> dict[str, Any]:
    """Return the shape of a video that a remote server made, as fields for the job's output."""
    return next(({"shape": receipt["shape"]} for receipt in reversed(receipts) if receipt and "shape" in receipt), {})


def _key_of(report: Report) -> Key:
    return Key(report.job.scope, report.job.identity)
