"""Run a planned job's steps on the stages, reusing cached results, and track its progress and output."""

import time
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict
from functools import partial
from typing import Any

from ray.serve.handle import DeploymentHandle

from aiprod_components.calls.stream import StreamPart
from aiprod_components.errors import MissingArtifactError, ModerationError, NotReadyError, ReplicaLostError, UnavailableError
from aiprod_components.plan import Step, call_cost
from deployments.config.defaults import MODERATOR
from deployments.config.settings import ApiArgs
from deployments.dispatcher.checked_previews import CheckedPreviews
from deployments.dispatcher.plan_runner import admit_at_once, run_plan, steps_to_run
from deployments.dispatcher.stage_load import StepTimer
from deployments.jobs.records import Claim, Job, StepReceipt
from deployments.jobs.spans import attempt_trace_context
from deployments.messages.envelope import Envelope
from deployments.messages.orders import CachedStep, ForJob, Order, Publish, Published, Report
from deployments.messages.receipts import applied_loras
from deployments.results.index import CachedResult
from deployments.results.job_results import JobResults
from deployments.results.reports import made_shape_fields, record_reports
from deployments.scheduling.batch_gates import BatchGates
from deployments.scheduling.job_priority import JobPriority
from deployments.scheduling.routing import Demand
from deployments.storage.artifacts import file_key, video_prefix
from deployments.storage.stores import Storage
from deployments.storage.threads import in_store_thread


class JobRun:
    """Runs the plan of one attempt at a job; `execute` is the entry point. It holds no tensors.

    `job_cache` connects the job to the result cache, and also holds the job and its plan. `handles` are the stages' Serve handles.
    After a transient error, `execute` may be called again within the same attempt. Each such call is one "try".

    Replicas send the dispatcher a `Report` when a step makes progress or ends. These reports update `progress` and
    `receipts`, which the dispatcher writes into the job's row in the database.
    """

    def __init__(
        self, job_cache: JobResults, priority: JobPriority, *, args: ApiArgs, storage: Storage, handles: Mapping[str, DeploymentHandle]
    ) -> None:
        self.job = job = job_cache.job
        self.plan = plan = job_cache.plan
        self._job_cache = job_cache
        self._priority = priority
        self._args = args
        self._storage = storage
        self._handles = handles
        self.prefix = video_prefix(job.id, job.attempt)  # the output files' keys in the artifact store begin with this
        self.receipts: list[StepReceipt] = list(job.receipts)
        self.hits: list[StepReceipt] = []  # receipts of cache hits, including an earlier attempt's results
        self.progress: dict[str, Any] = dict(job.progress)
        self.is_dirty = False  # whether some progress is not written to the row yet
        context = attempt_trace_context(job)  # the attempt's trace context, if it has one
        self._traceparent = None if context is None else str(context)
        works = {step.name: plan.work_of(step) for step in plan.steps}
        # Two measures of each step's size: `_progress_weights` weights the progress percentage, and `_costs` is for scheduling and routing.
        self._progress_weights = {name: work.network_calls * work.tokens for name, work in works.items()}
        self._costs = {step.name: call_cost(step.call, works[step.name]) for step in plan.steps}
        self._began_at = time.monotonic()
        self._previews: dict[str, int] = {}  # the number of previews that each step has written
        # The next four sets hold names of steps.
        self._begun = set[str]()
        self._ended = set[str]()
        self._cached = set[str]()
        self._sent: set[str] = set()  # sent to their stage
        # Sending a report costs as much as a call to a stage. So a short step attaches its final report to its result instead.
        # The first step that takes this result as an input forwards the report.
        # This dict maps each step's name to the name of that later step.
        self._report_forwarders: dict[str, str] = {}
        # The reports that no step has sent, and that came back with a result. `finish` records them in the database.
        self.unrecorded: list[Report] = []
        self.is_watched = job.watched  # whether a client wants previews
        self.dispatcher = ""  # id of the dispatcher's replica, which the stages report to
        self.gates: BatchGates | None = None  # for a batch job: limits its concurrent calls at each stage
        self.is_suspect = job.workers_lost > 0  # the job may have crashed a replica, so it gets each replica to itself
        self._is_to_blame = False  # whether this try has broken a replica
        self._ended_harmlessly: set[str] = set()  # steps of this try that have ended without harming their replica
        self._tries = 0
        self._output: dict[str, Any] | None = None  # set once the video is published; a later try only checks it
        self._checked_previews: CheckedPreviews | None = None
        self.advanced_at = time.monotonic()  # when a step last made progress
        self.times = StepTimer(job.family)

    def order(self, step: Step) -> Order:
        """Build the message that asks a stage to run a step."""
        name = step.name
        job = self.job
        publish = Publish(self.prefix, job.id, job.family, job.pipeline, self._args.provenance) if name == self.plan.output else None
        seconds, other_cost = self._age_and_other_cost(step)
        job_details = ForJob(
            Claim.of(job),
            self._storage.artifacts.url,
            self._job_cache.weights.of(step.stage_id),
            self._job_cache.keys[name].identity,
            self._job_cache.keys[name].scope,
            publish=publish,
            family=job.family if step.other_family is None else step.other_family.name,
            traceparent=self._traceparent,
            priority=self._priority,
            is_repeated=self._tries > 1 or job.attempt > 1 or job.workers_lost > 0,
            is_watched=self.is_watched,
            dispatcher=self.dispatcher,
            carries=tuple(source for source in dict.fromkeys(step.inputs) if self._report_forwarders.get(source) == name),
            draft=self._job_cache.for_draft(step),
            retried_at=job.retried_at,
            seconds=seconds,
            other_cost=other_cost,
            is_suspect=self.is_suspect,
            created_at=job.created_at,
            due_at=job.due_at,
        )
        loras = frozenset(lora["name"] for lora in applied_loras(step.call))
        return Order(
            name, step.call, job_details, demand=Demand(f"{job_details.family}.{step.call.stage}", loras, self._costs[name] or 1.0)
        )

    def _age_and_other_cost(self, step: Step) -> tuple[float, float]:
        """Return the attempt's age in seconds and the cost of its other unfinished steps.

        A shared process ranks jobs by these.
        """
        if self.job.is_streamed:
            return 0.0, 0.0  # a viewer waits for the next part, so each call counts alone
        unfinished = steps_to_run(self.plan, cached=self._ended | self._cached)
        other_cost = sum(self._costs[other.name] for other in unfinished if other.name != step.name)
        return time.monotonic() - self._began_at, other_cost

    def note(self, report: Report) -> None:
        """Update the progress. Percent never falls, and reaches 100 only when the job is finished."""
        if report.is_to_blame:
            self._is_to_blame = True
            return
        if report.has_left:
            self._ended_harmlessly.add(report.step)
            return
        if self._checked_previews is not None and report.previews > self._previews.get(report.step, 0):
            self._checked_previews.check_latest()
        self._previews[report.step] = max(report.previews, self._previews.get(report.step, 0))
        self.times.note_progress(report.step, report.worked)
        if report.receipt is not None:
            self.times.note_receipt(report.receipt)
            self.receipts = merge_receipts(self.receipts, [report.receipt])
            self.is_dirty = True
        if report.step not in self._ended:  # a report may come after the end of its call
            self._advance(report.step, report.stage, done=report.done, total=report.total, has_ended=report.receipt is not None)

    def _end(self, step: Step) -> None:
        self.times.note_end(step.name)
        if step.name not in self._ended:
            self._advance(step.name, step.call.stage, has_ended=True)

    def _advance(self, step: str, stage: str, *, done: int = 0, total: int = 0, has_ended: bool) -> None:
        if has_ended or (step, done) != (self.progress.get("step"), self.progress.get("done")):
            self.advanced_at = time.monotonic()
        self._begun.add(step)
        if has_ended:
            self._ended.add(step)
        work = sum(self._progress_weights[name] for name in self._ended | self._cached) + (
            self._progress_weights[step] * done / total if total else 0
        )
        self.progress = {
            "percent": max(int(99 * work / sum(self._progress_weights.values())), self.progress.get("percent", 0)),
            "step": step,
            "stage": stage,
            "done": done,
            "total": total,
            "preview": self.progress.get("preview", 0) if self._args.checks_frames else sum(self._previews.values()),
        }
        self.is_dirty = True

    def _count_checked_preview(self) -> None:
        self.progress = {**self.progress, "preview": self.progress.get("preview", 0) + 1}
        self.is_dirty = True

    def active_stages(self) -> tuple[list[str], list[str]]:
        """The stages that compute for the job, and those in whose queue it waits, by `stage_id`. A step says late that it has begun."""
        there = self._ended | self._cached
        running = [step.stage_id for step in self.plan.steps if step.name in self._begun - self._ended]
        waiting = [step for step in steps_to_run(self.plan, cached=self._cached) if step.name not in self._begun]
        return running, [step.stage_id for step in waiting if there.issuperset((*step.inputs, *step.after))]

    def was_bystander(self, error: Exception) -> bool:
        """Return whether the last try of a suspect has lost only calls that waited in their replica, or had left it."""
        if not (self.is_suspect and isinstance(error, ReplicaLostError)):
            return False
        checks = {step.name for step in self.plan.steps if step.stage_id == MODERATOR}  # which does not say that it begins
        return (checks | (self._begun - self._ended_harmlessly)).isdisjoint(error.steps)

    def awaited_stages(self) -> list[str]:
        """The stages that were called and have not said that they began, by `stage_id`."""
        return [step.stage_id for step in self.plan.steps if step.name in self._sent - self._begun]

    def pin(self) -> dict[str, CachedResult] | None:
        """Store the job's weights in its row, and return the steps whose results are cached. None: the claim is lost.

        Raises UnavailableError when the database or the store is away.
        """
        self._storage.artifacts.check_space()
        if self.job.attempt > 1:  # what ended the last attempt may have been the store: ask it before anything is computed
            self._storage.artifacts.check(self.prefix)
        found = self._job_cache.find(is_repeated=self.job.attempt > 1 or self._tries > 0)
        self.is_watched |= self._job_cache.job.watched
        return found

    def finish(self, output: dict[str, Any]) -> Job | None:
        """Complete the job, and index the results that were not reported, in one transaction. None: the claim is lost."""
        hours = self._args.hours_to_keep(is_draft=self.job.is_draft)
        seconds = None if hours is None else hours * 3600
        output = output | made_shape_fields(self.receipts)
        if self.job.is_streamed:  # by which a reader tells the stream's end from its deletion
            output["parts"] = self._job_cache.part_count
        with self._storage.database.write():
            if job := self._storage.jobs.finish(Claim.of(self.job), output, self.receipts, seconds):
                record_reports(self.unrecorded, self._storage)
        return job

    async def execute(self, cached: dict[str, CachedResult]) -> dict[str, Any]:
        """Run all steps but those that are cached, and return the job's output. Raises ModerationError, and what `run_plan` raises."""
        self._tries += 1
        self._is_to_blame = False
        self._ended_harmlessly.clear()
        finished = cached.pop(self.plan.output, None)
        if finished is not None and self._output is None and self._args.provenance is None:  # a signed video names its own job
            try:
                self._output = await in_store_thread(self._copy_video, finished)
            except MissingArtifactError:  # it was removed a moment ago
                await in_store_thread(self._job_cache.forget, finished.location)
        needless = self._job_cache.needless_parts(cached, has_video=self._output is not None)
        cached = {name: found for name, found in cached.items() if name not in needless}
        there: dict[str, CachedStep | Envelope] = dict.fromkeys(needless, Envelope.of("", receipts=()))
        there |= {name: CachedStep(found.location) for name, found in cached.items()}
        if (output := self._output) is not None:
            there[self.plan.output] = Envelope.of(Published(output["prefix"], output["files"], output["frames_digest"]), receipts=())
        self._cached = set(there)
        self._begun = set()
        self._ended = set()
        try:
            await self._call(there)
        except MissingArtifactError as error:
            self._output = None
            if error.location is not None:
                await in_store_thread(self._job_cache.forget, error.location)
            raise
        except NotReadyError as error:
            if self._is_to_blame:  # the replica that it has broken has refused another of its calls
                raise UnavailableError(error.message) from error
            raise
        self._add_cache_hits(cached if output is None else {})
        assert self._output is not None, "the plan's output was taken"
        return self._output

    async def _call(self, cached: Mapping[str, CachedStep | Envelope]) -> None:
        stage_ids = {step.name: step.stage_id for step in self.plan.steps}

        def send(step: Step) -> Order:
            self._sent.add(step.name)
            self.times.note_sent(step.name, step.stage_id, [stage_ids[name] for name in step.inputs])
            return self.order(step)

        self._report_forwarders = {source: step.name for step in reversed(steps_to_run(self.plan, cached=cached)) for source in step.inputs}
        for name in (self.plan.output, *(step.name for step in self.plan.steps if step.is_side_effect)):
            self._report_forwarders.pop(name, None)  # `_take` gets their reports
        if self._args.checks_frames:
            self._checked_previews = CheckedPreviews(
                self.job, self._priority, self._storage.artifacts, self._handles[MODERATOR], self._count_checked_preview
            )
        try:
            admit = admit_at_once if self.gates is None else partial(self.gates.enter, self._priority)
            await run_plan(
                self.plan, handles=self._handles, order=send, cached=cached, on_ended=self._end, on_result=self._take, admit=admit
            )
        finally:
            self._sent.clear()
            self.times.end_all()
            if self._checked_previews is not None:
                self._checked_previews.stop()
                self._checked_previews = None

    async def _take(self, step: Step, envelope: Envelope) -> None:
        """Note the result of the output, or of a step aside. Raises ModerationError for a check that has refused something."""
        self.receipts = merge_receipts(self.receipts, envelope.receipts)
        self.unrecorded += envelope.unsent
        for receipt in envelope.receipts:
            self.times.note_receipt(receipt)
        if step.name == self.plan.output:
            self._output = asdict(envelope.open())
        elif step.stage_id == MODERATOR and (verdict := envelope.receipts[-1]["verdict"])["flagged"]:  # type: ignore[typeddict-item]
            reason = f" ({', '.join(verdict['categories'])})" if verdict["categories"] else ""
            raise ModerationError(f"moderation has refused {verdict['subject']}{reason}; ask for something else")
        elif envelope.kind is StreamPart and (step.stage_id == MODERATOR or not self._args.checks_frames):
            await in_store_thread(self._job_cache.add_part, envelope.open())

    def _copy_video(self, cached: CachedResult) -> dict[str, Any]:
        """Copy the files of another job's video, which is the same; the video itself last."""
        names = sorted(cached.meta["files"], key="video".__eq__) if cached.location != self.prefix else []
        for name in names:
            self._storage.artifacts.copy(file_key(cached.location, name), file_key(self.prefix, name))
        self._add_cache_hits({self.plan.output: cached})
        return {**cached.meta, "prefix": self.prefix}

    def _add_cache_hits(self, cached: Mapping[str, CachedResult]) -> None:
        """Add receipts of steps that nobody ran for this job, each in its place of the plan."""
        calls = {step.name: step.call for step in self.plan.steps}
        for name in (step for step in calls if step in cached):
            hit: StepReceipt = {
                "step": name,
                "stage": calls[name].stage,
                "replica": "",
                "queued_seconds": 0.0,
                "run_seconds": 0.0,
                "gpus": 0,
                "cache_hit": True,
                "attempt": self.job.attempt,
            }
            if loras := applied_loras(calls[name]):
                hit["loras"] = loras
            if left_out := calls[name].left_out:
                hit["left_out"] = left_out
            if text := cached[name].meta.get("text"):
                hit["text"] = text
            if warning := cached[name].meta.get("warning"):
                hit["warning"] = warning
            self.hits.append(hit)
        positions = {name: index for index, name in enumerate(calls)}
        self.receipts = sorted(merge_receipts(self.receipts, self.hits), key=lambda receipt: positions.get(receipt["step"], -1))


def merge_receipts(known: Sequence[StepReceipt], more: Iterable[StepReceipt]) -> list[StepReceipt]:
    """Return both, each receipt once. A step that was run again has two; one that was only found again has not."""
    merged = list(known)
    for receipt in more:
        is_known = receipt["cache_hit"] and any(receipt["step"] == other["step"] for other in merged)
        if not is_known and receipt not in merged:
            merged.append(receipt)
    return merged
