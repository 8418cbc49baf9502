"""reports of finished steps -> the index in which other requests find their results; a removed job -> none of its files is left"""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from typing import Any

from aiprod_components.calls import DecodeClip
from aiprod_components.errors import AiprodError
from aiprod_components.families.base import Family
from deployments.config.settings import ApiArgs
from deployments.dispatcher.draft_files import is_draft
from deployments.dispatcher.job_run import SHARED, JobRun
from deployments.dispatcher.planning import Planner
from deployments.jobs.records import COMPLETED, Claim, Job, StepReceipt
from deployments.jobs.step_index import Kept
from deployments.messages.orders import Report
from deployments.storage.artifacts import state_key, step_key, video_prefix
from deployments.storage.stores import Storage


class JobFiles:
    """What jobs leave in the artifact store. Every method blocks."""

    def __init__(self, args: ApiArgs, families: Mapping[str, Family], storage: Storage) -> None:
        self._args, self._families, self.storage = args, families, storage
        self.planner = Planner(args, families, storage)

    def record(self, reports: Iterable[Report]) -> None:
        """Put the results of finished steps into the index."""
        steps: dict[tuple[str, str], Kept] = {}
        for report in reports:
            job, published = report.job, report.published
            if report.kept_bytes:
                written = {name: text for name in ("text", "warning") if (text := (report.receipt or {}).get(name))}
                steps[job.scope, job.identity] = Kept(job.location, report.kept_bytes, written)
            # A video's bytes count as its own job's. A signed video answers no other request: its manifest names its job.
            if published is not None and self._args.provenance is None:
                steps[job.scope, job.identity] = Kept(published.prefix, 0, asdict(published) | _shape_in([report.receipt]))
        self.storage.kept.record_all(steps)

    def finish(self, claim: Claim, run: JobRun, output: dict[str, Any]) -> Job | None:
        """Complete a job, and index the results that were not reported, in one transaction. None: the claim is lost."""
        hours = self._args.draft_hours if is_draft(run.job) else self._args.retention_hours
        if run.draft is not None and run.draft.warnings:
            output = {**output, "warnings": run.draft.warnings}
        output = output | _shape_in(run.receipts)
        with self.storage.database.write():
            if job := self.storage.jobs.finish(claim, output, run.receipts, None if hours is None else hours * 3600):
                self.record(run.unrecorded)
        return job

    def handle_late_reports(self, reports: Sequence[Report]) -> None:
        """Record the results of an attempt that completed its job before these reports came; remove the video of any other."""
        claim = reports[0].job.claim
        job = self.storage.jobs.get(claim.id)
        if job is not None and (job.status, job.attempt) == (COMPLETED, claim.attempt):
            self.record(reports)
        elif any(report.published is not None for report in reports):
            self.storage.artifacts.delete_under(video_prefix(claim.id, claim.attempt))

    def remove(self, job: Job) -> None:
        """Remove all files of a job and the results of its steps, except those that tenants share.

        Whoever deletes a video expects that what was made of its prompt or picture is gone. Other requests make their steps again.
        """
        if job.fingerprint is not None and job.family in self._families:
            with suppress(AiprodError):  # a request that cannot be planned any more: its results go when they are unused for long
                self._remove_steps(job, job.fingerprint)
        self.storage.kept.forget_location(f"videos/{job.id}/")
        self.storage.artifacts.delete_under(f"videos/{job.id}")

    def _remove_steps(self, job: Job, fingerprint: str) -> None:
        runs = [self.planner.plan(job, fingerprint)]
        if any(isinstance(step.call, DecodeClip) for step in runs[0].plan.steps):
            # A release without this call may have made the video: then its later chunks have other identities.
            family = self._families[job.family]
            families = {**self._families, job.family: replace(family, chaining=replace(family.chaining, decoded_bytes=0))}
            runs.append(Planner(self._args, families, self.storage).plan(job, fingerprint))
        for scope, identity in {(run.scopes[name], identity) for run in runs for name, identity in run.identities.items()}:
            if scope != SHARED:
                self.storage.kept.forget(scope, [identity])
                self.storage.artifacts.delete(step_key(scope, identity))
                if job.status != COMPLETED:  # then a step may have ended half-way
                    self.storage.artifacts.delete(state_key(scope, identity))


def _shape_in(receipts: Sequence[StepReceipt | None]) -> dict[str, Any]:
    """Return the part of a job's output that says what another server has made."""
    return next(({"shape": receipt["shape"]} for receipt in reversed(receipts) if receipt and "shape" in receipt), {})
