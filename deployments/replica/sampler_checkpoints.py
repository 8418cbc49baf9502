"""Checkpoint a long call's sampler state to the artifact store, so that another replica can resume if this one dies."""

from concurrent.futures import Future
from contextlib import suppress

from aiprod_components.errors import MissingArtifactError, UnavailableError
from aiprod_components.tensors import TensorTree
from deployments.messages.envelope import Envelope
from deployments.messages.orders import ForJob
from deployments.messages.step_file import to_bytes
from deployments.replica.result_cache import ResultCache
from deployments.storage.artifacts import state_key

INTERVAL_SECONDS = 10.0  # seconds of work between checkpoints; a crash loses about this much work at most


class SamplerCheckpoint:
    """Reads and writes one call's checkpoint.

    The checkpoint is stored beside the call's result. The jobs that own the result also own the checkpoint.
    A draft uses the same kind of state: its job stops the sampler early and stores the state, and a later job resumes there.
    """

    def __init__(self, job: ForJob, cache: ResultCache) -> None:
        self._artifacts = job.artifacts
        self._key = state_key(job.scope, job.identity)
        self._cache = cache
        self._may_exist = job.is_repeated  # whether the store may have a checkpoint, as after an earlier try of this call
        # Two optional keys in the artifact store. A draft's job stores its state at `job.draft.paused`.
        # A job that finishes a draft reads the state from `job.draft.begun`.
        self._draft = job.draft
        self._work_seconds_at_write = 0.0  # the call's seconds of work at its last checkpoint
        self.found: TensorTree | None = None  # the state to resume from, after `find`

    def find(self) -> None:
        """Look for a state to resume from, and put it into `found`.

        The checkpoint of an earlier try comes first. If there is none, a job that finishes a draft uses the draft's state.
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
            self._cache.store(self._artifacts).put(self._draft.paused, to_bytes(Envelope.of(paused, receipts=())))

    def is_due(self, seconds: float) -> bool:
        """Return whether a checkpoint is due after this many seconds of work."""
        return seconds - self._work_seconds_at_write >= INTERVAL_SECONDS

    def write(self, state: TensorTree | None, *, seconds: float) -> None:
        """Write a checkpoint in the background, after `seconds` of work on the call."""
        self._work_seconds_at_write = seconds
        if state is not None:
            self._may_exist = True
            self._cache.put_later(self._artifacts, self._key, lambda: to_bytes(Envelope.of(state, receipts=())))

    def remove(self, *, after: Future[int] | None = None) -> None:
        """Remove a finished call's checkpoint.

        If `after` is the pending write of its result, wait for that: a retry needs one of them.
        """
        if after is not None:
            after.add_done_callback(lambda written: self.remove())
        elif self._may_exist:
            self._cache.delete_later(self._artifacts, self._key)
