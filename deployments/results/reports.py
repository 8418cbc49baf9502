"""Record in the result index what the stages have stored, so that other attempts and requests can reuse it.

A stage sends a `Report` to the dispatcher when it has finished a step. The report says what the step has stored.
"""

from collections.abc import Iterable, Sequence
from dataclasses import asdict
from typing import Any

from deployments.jobs.records import COMPLETED, IN_PROGRESS, StepReceipt
from deployments.messages.orders import Report
from deployments.results.index import CachedResult, Key, ResultIndex
from deployments.storage.artifacts import job_folder, video_prefix
from deployments.storage.stores import Storage


def record_reports(reports: Iterable[Report], storage: Storage) -> None:
    """Add to the index the results that these reports announce.

    A result is either a step's output in the result cache (`report.kept_bytes` is its size), or the files of a
    finished video (`report.published`).
    """
    results: dict[Key, CachedResult] = {}
    for report in reports:
        job = report.job
        if report.kept_bytes:
            receipt = dict(report.receipt or {})
            # A step that runs a language model has a text, such as an enhanced prompt, and perhaps a warning.
            # The index stores both, so that a cache hit need not read the result's file.
            texts = {name: receipt[name] for name in ("text", "warning") if receipt.get(name)}
            results[_key_of(report)] = CachedResult(job.location, report.kept_bytes, texts)
        is_signed = job.publish is not None and job.publish.provenance is not None
        # A video that is signed with its provenance contains its job's id, so no other request can reuse it.
        if report.published is not None and not is_signed:
            # The size is 0, since files in a job's folder do not count towards the result cache's size.
            results[_key_of(report)] = CachedResult(
                report.published.prefix, 0, asdict(report.published) | made_shape_fields([report.receipt])
            )
    ResultIndex(storage.database).record(results)


def index_or_discard_results(reports: Sequence[Report], storage: Storage) -> None:
    """Index the results that one attempt has reported, and delete the results that no job owns any more.

    A job owns the results that its plan needs. A job may be deleted while its stages are still writing, so a
    reported result may have no owner left.
    """
    claim = reports[0].job.claim
    job = storage.jobs.get(claim.id)
    if job is None:
        storage.artifacts.delete_under(job_folder(claim.id))
    # If this attempt is no longer the job's current one, or has failed, discard its video.
    if job is None or job.attempt != claim.attempt or job.status not in (IN_PROGRESS, COMPLETED):
        if any(report.published is not None for report in reports):
            storage.artifacts.delete_under(video_prefix(claim.id, claim.attempt))
        reports = [report for report in reports if report.published is None]
    # Record the results before checking their owners. If a job is deleted just after the check, its deletion
    # then finds the results in the index, and removes them.
    record_reports(reports, storage)
    index = ResultIndex(storage.database)
    keys = set(map(_key_of, reports))
    if files := [file for key in keys - index.owned(keys) for file in key.files]:
        index.forget(files)
        storage.artifacts.delete(*files)


def made_shape_fields(receipts: Sequence[StepReceipt | None]) -> dict[str, Any]:
    """Return the shape of a video that a remote server or an untuned pipeline made, as fields for the job's output."""
    return next(({"shape": receipt["shape"]} for receipt in reversed(receipts) if receipt and "shape" in receipt), {})


def _key_of(report: Report) -> Key:
    return Key(report.job.scope, report.job.identity)
