"""the results of a draft's steps -> files beside its video -> copies beside the video that finishes it -> steps that need not run

The files are named by the identities of the steps, and go with their job. So the step cache may drop what it likes, and nothing is taken
that other weights, LoRAs or code have made.
"""

from collections.abc import Mapping
from contextlib import suppress

from aiprod_components.calls import Pause
from aiprod_components.errors import MissingArtifactError
from aiprod_components.pipelines.drafts import lasting_steps, sampled_step, without_pause
from aiprod_components.plan import Plan, Step, identify
from deployments.jobs.records import FINISHED_FROM, Job
from deployments.jobs.step_index import STEPS, Kept
from deployments.messages.orders import ForDraft
from deployments.messages.weights import Weights
from deployments.storage.artifacts import ArtifactStore, draft_key

OUTDATED = (
    "this video does not go on from draft {}, and may look different: the model, a LoRA or the server has changed since, or the draft's "
    "files are gone. It was made from the draft's request"
)


def is_draft(job: Job) -> bool:
    return bool(job.record.get("draft"))


def copy_draft(store: ArtifactStore, draft_id: str, *, to: str) -> None:
    """Give a job the files of the draft that it finishes, which may be deleted before the job runs."""
    for key in store.keys_under(draft_key(draft_id)):
        with suppress(MissingArtifactError):  # then the job makes that step again
            store.copy(key, draft_key(to, key.rpartition("/")[2]))


class DraftFiles:
    """The files of a job that makes a draft, or finishes one. `warnings` are for its client, once `find` has been called."""

    def __init__(self, job: Job, plan: Plan, weights: Weights, store: ArtifactStore) -> None:
        self._job, self._store, self._sampled = job, store, sampled_step(plan)
        own, whole = (identify(each, fingerprint=weights.family, own=weights.own) for each in (plan, without_pause(plan)))
        self._results = {step.name: draft_key(job.id, own[step.name]) for step in (lasting_steps(plan) if is_draft(job) else plan.steps)}
        self._state = draft_key(job.id, f"{whole[self._sampled.name]}.state")
        self.warnings: list[str] = []

    @classmethod
    def of(cls, job: Job, plan: Plan, weights: Weights, store: ArtifactStore) -> "DraftFiles | None":
        """None: the job has nothing to do with a draft."""
        return cls(job, plan, weights, store) if is_draft(job) or job.shown.get(FINISHED_FROM) else None

    def for_step(self, step: Step) -> ForDraft:
        result = self._results.get(step.name) if is_draft(self._job) else None
        if step.name != self._sampled.name:
            return ForDraft(result)
        return ForDraft(result, paused=self._state) if is_draft(self._job) else ForDraft(begun=self._state)

    def find(self, cached: Mapping[str, Kept]) -> dict[str, Kept]:
        """Return the steps that need not run, given those in the step cache. A draft takes only what it can copy for later. Blocks."""
        there = set(self._store.keys_under(draft_key(self._job.id)))
        if is_draft(self._job):
            there |= self._copy(cached)
        elif there.isdisjoint((self._state, self._results[self._sampled.name])):
            self.warnings = [OUTDATED.format(self._job.shown[FINISHED_FROM])]
        own = {name: Kept(key, 0, cached[name].meta if name in cached else {}) for name, key in self._results.items() if key in there}
        return own if is_draft(self._job) else {**cached, **own}

    def _copy(self, cached: Mapping[str, Kept]) -> set[str]:
        """Copy results from the step cache, and return their keys. That of a paused step is no use without its state."""
        copied, paused = set[str](), self._sampled.name if isinstance(self._sampled.call, Pause) else None
        for name, key in self._results.items():
            if name != paused and name in cached and cached[name].location.startswith(STEPS):
                with suppress(MissingArtifactError):  # it was removed a moment ago
                    self._store.copy(cached[name].location, key)
                    copied.add(key)
        return copied
