"""Checkpoint a long call's sampler state to the artifact store, so that another replica can resume if this one dies."""

from concurrent.futures import Future
from contextlib import suppress

from aiprod_components.errors import MissingArtifactError, UnavailableError
from aiprod_components.tensors import TensorTree
from deployments.messages.envelope import Sealed
from deployments.messages.orders import ForJob
from deployments.messages.step_file import to_bytes
from deployments.replica.result_cache import ResultCache
from deployments.storage.artifacts import state_key

INTERVAL_SECONDS = 10.0  # seconds of work between checkpoints, and so the most that a crash loses


class SamplerCheckpoint:
    """Reads and writes one call's checkpoint. It is stored beside the call's result, and belongs to the same jobs."""

    def __init__(self, job: ForJob, cache: ResultCache) -> None:
        self._artifacts = job.artifacts
        self._key = state_key(job.scope, job.identity)
        self._cache = cache
        self._may_exist = job.is_repeated  # whether the store may have a checkpoint
        self._draft = job.draft  # `paused`: the key at which to store a draft's state; `begun`: the key to resume a draft from
        self._work_seconds_at_write = 0.0  # the call's seconds of work at its last checkpoint
        self.found: TensorTree | None = None  # the state to resume from, after `find`

    def find(self) -> None:
        """Read the state to resume from into `found`.

        That is an earlier try's checkpoint. Without one, a job that finishes a draft resumes from the draft's saved state.
        """
        if self._may_exist:
            with suppress(MissingArtifactError, UnavailableError):
                self.found = self._read(self._key)
            self._may_exist = self.found is not None
        if self.found is None and self._draft.begun is not None:
            self.found = self._read(self._draft.begun)

    def _read(self, key: str) -> TensorTree:
        return self._cache.read(self._artifacts, key).open()

    def store_draft_state(self, paused: TensorTree | None) -> None:
        """Store the sampler state at which a draft stopped, so that a later job can finish it. Block until it is written."""
        if self._draft.paused is not None and paused is not None:
            self._cache.store(self._artifacts).put(self._draft.paused, to_bytes(Sealed.of(paused, receipts=())))

    def is_due(self, seconds: float) -> bool:
        """Return whether a checkpoint is due after this many seconds of work."""
        return seconds - self._work_seconds_at_write >= INTERVAL_SECONDS

    def write(self, state: TensorTree | None, *, seconds: float) -> None:
        """Write a checkpoint in the background, after `seconds` of work on the call."""
        self._work_seconds_at_write = seconds
        if state is not None:
            self._may_exist = True
            self._cache.put_later(self._artifacts, self._key, lambda: to_bytes(Sealed.of(state, receipts=())))

    def remove(self, *, after: Future[int] | None = None) -> None:
        """Remove a finished call's checkpoint.

        If `after` is the pending write of its result, wait for that: a retry needs one of them.
        """
        if after is not None:
            after.add_done_callback(lambda written: self.remove())
        elif self._may_exist:
            self._cache.delete_later(self._artifacts, self._key)
