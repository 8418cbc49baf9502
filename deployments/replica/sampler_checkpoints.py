"""the state of a long call between two steps -> the artifact store -> the replica that goes on when this one was killed"""

from concurrent.futures import Future
from contextlib import suppress

from aiprod_components.errors import MissingArtifactError, UnavailableError
from aiprod_components.tensors import TensorTree
from deployments.messages.envelope import Sealed
from deployments.messages.orders import ForJob
from deployments.messages.step_file import to_bytes
from deployments.replica.result_cache import StepCache
from deployments.storage.artifacts import state_key

SECONDS = 10.0  # of work on a call between two writes: at most so much is lost with a replica


class KeptState:
    """The state of one call, beside the place of its result. It has the owners of that result."""

    def __init__(self, job: ForJob, cache: StepCache) -> None:
        self._artifacts, self._key, self._cache = job.artifacts, state_key(job.scope, job.identity), cache
        self._is_there = job.is_repeated
        self._draft, self._written_at = job.draft, 0.0
        self.found: TensorTree | None = None

    def find(self) -> None:
        """Look for what an earlier try at the job has left, or else the draft that the job finishes. Without both the call begins anew."""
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
        """Whether the state should be written after so many seconds of work."""
        return seconds - self._written_at >= SECONDS

    def write(self, state: TensorTree | None, *, seconds: float) -> None:
        self._written_at = seconds
        if state is not None:
            self._is_there = True
            self._cache.put_later(self._artifacts, self._key, lambda: to_bytes(Sealed.of(state, receipts=())))

    def remove(self, *, after: Future[int] | None = None) -> None:
        """Remove the state of a call that has been answered, `after` its result is written: until then a retry needs the state."""
        if after is not None:
            after.add_done_callback(lambda written: self.remove())
        elif self._is_there:
            self._cache.delete_later(self._artifacts, self._key)
