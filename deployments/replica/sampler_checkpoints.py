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

SECONDS = 10.0  # seconds of work between checkpoints, and so the most that a crash loses


class SamplerCheckpoint:
    """Reads and writes one call's checkpoint. It is stored beside the call's result, and has the same owners."""

    def __init__(self, job: ForJob, cache: ResultCache) -> None:
        self._artifacts, self._key, self._cache = job.artifacts, state_key(job.scope, job.identity), cache
        self._is_there = job.is_repeated
        self._draft, self._written_at = job.draft, 0.0
        self.found: TensorTree | None = None

    def find(self) -> None:
        """Look for an earlier attempt's checkpoint, or else that of the draft which the job finishes. Without either, start over."""
        if self._is_there:
            with suppress(MissingArtifactError, UnavailableError):
                self.found = self._read(self._key)
            self._is_there = self.found is not None
        if self.found is None and self._draft.begun is not None:
            self.found = self._read(self._draft.begun)

    def _read(self, key: str) -> TensorTree:
        return self._cache.read(self._artifacts, key).open()

    def keep_for_draft(self, paused: TensorTree | None) -> None:
        """Write the state in which a draft ends, and wait for it."""
        if self._draft.paused is not None and paused is not None:
            self._cache.store(self._artifacts).put(self._draft.paused, to_bytes(Sealed.of(paused, receipts=())))

    def is_due(self, seconds: float) -> bool:
        """Return whether a checkpoint is due after this many seconds of work."""
        return seconds - self._written_at >= SECONDS

    def write(self, state: TensorTree | None, *, seconds: float) -> None:
        self._written_at = seconds
        if state is not None:
            self._is_there = True
            self._cache.put_later(self._artifacts, self._key, lambda: to_bytes(Sealed.of(state, receipts=())))

    def remove(self, *, after: Future[int] | None = None) -> None:
        """Remove a finished call's checkpoint, `after` its result is written: until then a retry needs the checkpoint."""
        if after is not None:
            after.add_done_callback(lambda written: self.remove())
        elif self._is_there:
            self._cache.delete_later(self._artifacts, self._key)
