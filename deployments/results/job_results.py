"""Connect a job to the result cache: find the steps that are already cached, and register the job as an owner of its results.

A cached result is deleted with its last owner. Some jobs continue earlier results, for example to finish a draft.
If those results are gone, the job gets a warning.
"""

from collections.abc import Collection, Mapping, Sequence

from aiprod_components.calls import Pause, RequestVideo
from aiprod_components.calls.stream import EncodePart, StreamPart
from aiprod_components.pipelines.features.drafts import sampled_step, steps_shared_with_video, without_pause
from aiprod_components.plan import Plan, Step, identify, uses_uploads
from deployments.config.settings import ApiArgs
from deployments.jobs.records import STREAM_BROKEN, Claim, Job
from deployments.messages.orders import ForDraft
from deployments.messages.weights import WeightFingerprints
from deployments.results.index import STEPS_PREFIX, CachedResult, Key, ResultIndex, Role, tenant_scope
from deployments.results.seen import needs_sampling
from deployments.storage.artifacts import part_key, step_key
from deployments.storage.stores import Storage

SHARED_SCOPE = "shared"  # a cache key's scope says who may reuse the result; this scope allows every tenant
# Warnings for the client, when stored results that a job should continue from are gone or out of date.
DRAFT_CHANGED_WARNING = (
    "this video does not go on from draft {}, and may look different: the model, a LoRA or the server has changed since, or the draft's "
    "files are gone. It was made from the draft's request"
)
BEGINNING_CHANGED_WARNING = (
    "this video does not go on from the frames of video {}, and its beginning may look different: the model, a LoRA or the server has "
    "changed since, or that video's latents have left the result cache. It was made from that video's request"
)
STREAM_BROKEN_WARNING = (
    "the stream of this video was broken off, because its beginning had to be made anew: the model, a LoRA or the server has changed "
    "meanwhile, or stored results were lost. Download the finished video instead"
)


class JobResults:
    """Finds and registers the cached results for one attempt at a job.

    `keys` has the cache key of each step, by the step's name. `job` is the job's row as it was last read.
    `weights` has the fingerprints of the model's weights, which go into the keys.
    If the job extends an earlier video, `source_chunks` names the steps that produce that video's frames and audio.
    """

    def __init__(
        self, job: Job, plan: Plan, weights: WeightFingerprints, *, args: ApiArgs, storage: Storage, source_chunks: Sequence[str] = ()
    ) -> None:
        self.job = job
        self.plan = plan
        self.weights = weights
        self._claim = Claim.of(job)
        self._storage = storage
        self._index = ResultIndex(storage.database)
        self._source_chunks = source_chunks
        # If the job is a draft, the results of these steps are kept, so that a later job can finish the video.
        self._needed_to_finish = {step.name for step in steps_shared_with_video(plan)} if job.is_draft else set[str]()
        # A streamed video is stored in numbered parts. Their storage keys depend on the job and not on the attempt, so that a
        # client can resume at the same byte after a crash. Parts that the moderator checks are in a separate folder.
        part_numbers = {step.name: step.call.number for step in plan.steps if isinstance(step.call, EncodePart)}
        self._parts = {name: part_key(job.id, number, is_checked=args.checks_frames) for name, number in part_numbers.items()}
        self.part_count = len(self._parts)
        self.keys = self._compute_cache_keys(plan, args)
        # A draft stops partway through this sampling step, and the job that finishes the draft resumes there.
        self._paused_step = sampled_step(plan) if job.is_draft or job.finished_from else None
        self._paused_state_key: Key | None = None  # the sampler checkpoint at which a draft ends
        self._has_paused_state = False
        if self._paused_step is not None:
            whole = self._compute_cache_keys(without_pause(plan), args)[self._paused_step.name]
            self._paused_state_key = Key(whole.scope, f"{whole.identity}.paused")

    def _compute_cache_keys(self, plan: Plan, args: ApiArgs) -> dict[str, Key]:
        """Return the cache key of each step. Results that depend on an upload are never shared with other tenants."""
        private_scope = tenant_scope(self.job.tenant)
        text_scope = SHARED_SCOPE if args.cache.share_prompts else private_scope  # for results that depend on no upload
        scopes = {name: private_scope if has_upload else text_scope for name, has_upload in uses_uploads(plan).items()}
        scopes |= dict.fromkeys(self._parts, self.job.id)
        # We cannot tell when a remote server gets new weights. So its results are reused only for the same video.
        remote = {step.stage_id: self._first_job() for step in plan.steps if isinstance(step.call, RequestVideo)}
        own_weights = {stage_id: f"{self.weights.own.get(stage_id, self.weights.family)} {job}" for stage_id, job in remote.items()}
        identities = identify(plan, fingerprint=self.weights.family, own={**self.weights.own, **own_weights})
        return {name: Key(scopes[name], identity) for name, identity in identities.items()}

    def _first_job(self) -> str:
        """Return the id of the original job, at the start of the chain of drafts and extensions that leads to this job."""
        first = self.job.id
        job = self.job
        while job is not None and (source := job.finished_from or job.extended_from):
            first = source
            job = self._storage.jobs.get(source)
        return first

    def for_draft(self, step: Step) -> ForDraft:
        """Return what a step must keep for a draft, or may take from one."""
        state = step_key(*self._paused_state_key) if self._paused_state_key is not None and step is self._paused_step else None
        if self.job.is_draft:
            return ForDraft(lasts=step.name in self._needed_to_finish, paused=state)
        return ForDraft(begun=state if self._has_paused_state else None)

    def find(self, *, is_repeated: bool) -> dict[str, CachedResult] | None:
        """Own the plan's results, and return those that exist by their steps. None: the claim is lost.

        Adds a warning to the job where frames that its client has must be made again.
        Raises UnavailableError when the database or the store is away.
        """
        roles = dict.fromkeys(self.keys.values(), Role.USED) | {self.keys[name]: Role.LASTING for name in self._needed_to_finish}
        if self.job.is_draft and self._paused_state_key is not None:
            roles[self._paused_state_key] = Role.LASTING
        with self._storage.database.write(durable=False):
            if (job := self._storage.jobs.pin(self._claim, self.weights.to_text())) is None:
                return None
            owned = self._index.own(self._claim, roles)
        self.job = job
        found = {name: owned[key] for name, key in self.keys.items() if key in owned}
        # Another job's finished video is a folder of files, which only the plan's output can take.
        found = {name: cached for name, cached in found.items() if name == self.plan.output or "files" not in cached.meta}
        if is_repeated or job.is_draft or job.finished_from or job.extended_from:
            found = self._compare_with_store(found)
        if self._paused_state_key is not None:
            self._has_paused_state = self._storage.artifacts.stat(step_key(*self._paused_state_key)) is not None
        if job.is_draft:
            return self._of_draft(found)
        if job.finished_from and not self._goes_on_from_draft(found):
            self._leave_source(found, DRAFT_CHANGED_WARNING.format(job.finished_from))
        if job.extended_from and not self._goes_on_from_source(found):
            self._leave_source(found, BEGINNING_CHANGED_WARNING.format(job.extended_from))
        if job.is_streamed and is_repeated and not self._continues_stream(found, owned):
            self._warn(STREAM_BROKEN_WARNING, **{STREAM_BROKEN: True})
        return found

    def _compare_with_store(self, indexed: Mapping[str, CachedResult]) -> dict[str, CachedResult]:
        """Return the results whose files are there: a report may be late or lost, and so may a file."""
        found: dict[str, CachedResult] = {}
        for name, key in self.keys.items():
            location = self._parts.get(name) or step_key(*key)
            if name == self.plan.output and name in indexed:  # a folder; copying it tells whether it is there
                found[name] = indexed[name]
            elif stat := self._storage.artifacts.stat(location):
                found[name] = indexed.get(name) or CachedResult(location, stat.size, {})
        self._index.record({self.keys[name]: found[name] for name in found.keys() - indexed.keys() - self._parts.keys()})
        return found

    def _of_draft(self, found: Mapping[str, CachedResult]) -> dict[str, CachedResult]:
        """Return what a draft may take: with a later result it would skip the steps that finishing needs."""
        assert self._paused_step is not None
        usable = set(self._needed_to_finish)
        if isinstance(self._paused_step.call, Pause) and not self._has_paused_state:
            usable.remove(self._paused_step.name)
        return {name: cached for name, cached in found.items() if name in usable}

    def _goes_on_from_draft(self, found: Mapping[str, CachedResult]) -> bool:
        assert self._paused_step is not None
        has_its_weights = self._paused_state_key in self._index.inherited(self.job.id)
        return has_its_weights and (self._paused_step.name in found or self._has_paused_state)

    def _goes_on_from_source(self, found: Mapping[str, CachedResult]) -> bool:
        has_its_weights = self._index.inherited(self.job.id) >= {self.keys[name] for name in self._source_chunks}
        return has_its_weights and not needs_sampling(self.plan, self._source_chunks, cached=found)

    def _continues_stream(self, found: Mapping[str, CachedResult], owned: Collection[Key]) -> bool:
        """Return whether the parts that are stored are this plan's, and their latents are still there."""
        stored = found.keys() & self._parts.keys()
        indexed = {key for key in owned if key.scope == self.job.id}
        are_this_plans = {self.keys[name] for name in stored} <= indexed <= set(self.keys.values())
        return are_this_plans and not needs_sampling(self.plan, stored, cached=found.keys() - stored)

    def _leave_source(self, found: Mapping[str, CachedResult], warning: str) -> None:
        """Warn that the source's results are made again, and keep later jobs from taking these for the source's own."""
        absent = {key for name, key in self.keys.items() if name not in found}
        if self._paused_state_key is not None and not self._has_paused_state:
            absent.add(self._paused_state_key)
        self._warn(warning)
        self._index.note_lost(absent & self._index.inherited(self.job.id))

    def _warn(self, warning: str, **flags: bool) -> None:
        """Store a warning at once: the next attempt would find what this one makes again, and notice nothing."""
        if warning not in (warnings := self.job.shown.get("warnings", [])):
            shown = {**self.job.shown, **flags, "warnings": [*warnings, warning]}
            self.job = self._storage.jobs.amend(self._claim, shown) or self.job

    def needless_parts(self, found: Mapping[str, CachedResult], *, has_video: bool) -> set[str]:
        """Return the steps and checks of parts that are stored, or of no use: the stream is broken, or the video is there before it."""
        needless = found.keys() & self._parts.keys()
        if self.job.is_stream_broken or (has_video and not needless):
            needless = set(self._parts)
        return needless | {step.name for step in self.plan.steps if not needless.isdisjoint(step.inputs)}

    def add_part(self, part: StreamPart) -> None:
        """Store a part that may be shown, unless the claim is lost."""
        storage = self._storage
        name, location = list(self._parts.items())[part.number]
        # Indexed before it is written: no client gets a part whose identity the next attempt does not know.
        with storage.database.write():
            if not storage.jobs.report(self._claim):
                return
            self._index.record({self.keys[name]: CachedResult(location, 0, {})})
        if storage.artifacts.stat(location) is None:
            storage.artifacts.put(location, part.added, media_type="video/mp4")
        storage.jobs.report(self._claim)  # a new version of the row wakes the stream's clients

    def forget(self, location: str) -> None:
        """Drop a result that is gone or damaged, so that it is made again. A video's files stay: they are its job's."""
        self._index.forget([location])
        if location.startswith(STEPS_PREFIX):
            self._storage.artifacts.delete(location)
