"""Write a replica's results to the result cache in the artifact store, and read the results of earlier steps from it.

A result's `location` is its key in the store. The index of the cached results is in `deployments/results/index.py`.
"""

import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import replace

from aiprod_components.byte_cache import ByteCache
from aiprod_components.errors import MissingArtifactError, UnavailableError
from aiprod_components.tensors import PromptEmbeds
from deployments.messages.envelope import LARGE_BYTES, Envelope
from deployments.messages.orders import CachedStep, ForJob
from deployments.messages.step_file import STORABLE_CLASSES, from_bytes, to_bytes
from deployments.replica.execution.host_threads import plain_threads
from deployments.storage.artifacts import ArtifactStore
from deployments.telemetry.logs import logger

log = logger(__name__)

# Delay before a large result is written. Writing takes two cores and memory bandwidth while the same bytes travel to the next stage:
# without the delay, a 13 MB file made that transfer take 50% longer.
WRITE_DELAY_SECONDS = 0.025
# Storing a result is estimated to cost FILE_SECONDS (to create, index and later remove a file), plus its size / BYTES_PER_SECOND.
FILE_SECONDS = 0.002
BYTES_PER_SECOND = 1e9
WRITERS = 4  # threads that write results; a write to a cloud bucket takes tens of milliseconds
MAX_UNWRITTEN_BYTES = 500_000_000  # while more bytes than this wait to be written to a slow store, new results are not stored
MEMORY_BYTES = 128_000_000  # size of the cache in RAM (`ResultMemory`)
ENTRY_BYTES = 2_000  # overhead of each entry of that cache: the key, the envelope and Python's own objects

MakeContent = Callable[[], bytes | memoryview]  # returns a file's content; it is called in the thread that writes the file


def is_worth_storing(envelope: Envelope, *, seconds: float, is_needed: bool = False) -> bool:
    """Return whether to store a result that took `seconds` to compute.

    A result is worth storing if computing it took longer than storing it would. Set `is_needed` to skip that comparison,
    as for a draft that will be finished later. A result is never stored if a cache file cannot hold its type.
    `STORABLE_CLASSES` names the types that a file can hold.
    """
    return envelope.kind.__name__ in STORABLE_CLASSES and (is_needed or seconds > FILE_SECONDS + envelope.nbytes / BYTES_PER_SECOND)


class ResultCache:
    """Reads and writes cached results.

    Results are written in background threads, because only a later attempt or request may need the files.
    """

    def __init__(self) -> None:
        self._memory = ResultMemory()
        self._stores = dict[str, ArtifactStore]()  # by URL
        self._results = plain_threads("step-cache", WRITERS)  # the thread pool that writes results
        # The thread that writes previews and sampler checkpoints. Each such file replaces the previous one, and a single
        # thread keeps those writes in order.
        self._writer = plain_threads("previews-and-states", 1)
        self._newest: dict[tuple[str, str], MakeContent] = {}  # the latest content that waits for `_writer`, by store URL and key
        self._unwritten_bytes = 0
        self._lock = threading.Lock()

    def store(self, url: str) -> ArtifactStore:
        """Return the artifact store at this URL, which is opened only once."""
        if url not in self._stores:
            self._stores[url] = ArtifactStore(url)
        return self._stores[url]

    def fetch(self, source: Envelope | CachedStep, job: ForJob | None) -> Envelope:
        """Return a call's input. A `CachedStep` is read from RAM or from the store; raises MissingArtifactError if it is gone."""
        if isinstance(source, Envelope):
            return source
        assert job is not None, "only a job's steps are kept"
        known = self._memory.get(source.location)
        if known is None:
            known = self.read(job.artifacts, source.location)
            self._remember(source.location, known)
        return known

    def read(self, artifacts: str, location: str) -> Envelope:
        """Read a result or a state. Raises MissingArtifactError, with the location, when it is gone or damaged."""
        try:
            return from_bytes(self.store(artifacts).get(location))
        except MissingArtifactError as error:
            error.location = location
            raise

    def keep(self, envelope: Envelope, job: ForJob) -> Future[int]:
        """Keep a result. The future has its bytes in the store once the file is complete.

        When the store fails or is far behind, the future has 0. A result that a draft needs is always tried, and has the error.
        """
        # Without receipts, as it will be read from the store: they are this job's, not those of another that finds the result.
        self._remember(job.location, replace(envelope, receipts=()))
        if self._unwritten_bytes > MAX_UNWRITTEN_BYTES and not job.draft.lasts:
            log.warning("%s is not kept: %d bytes of results still wait for the store", job.location, self._unwritten_bytes)
            skipped = Future[int]()
            skipped.set_result(0)
            return skipped
        nbytes = envelope.nbytes
        self._count_unwritten(nbytes)
        written = self._results.submit(self._write, envelope, job)
        written.add_done_callback(lambda _: self._count_unwritten(-nbytes))
        return written

    def _count_unwritten(self, nbytes: int) -> None:
        with self._lock:
            self._unwritten_bytes += nbytes

    def _remember(self, location: str, envelope: Envelope) -> None:
        """Hold prompts in memory, which many jobs share. Latents may be evicted and sampled again, so only their file counts."""
        if envelope.kind in (PromptEmbeds, str):
            self._memory.put(location, envelope)

    def _write(self, envelope: Envelope, job: ForJob) -> int:
        if envelope.nbytes > LARGE_BYTES:
            time.sleep(WRITE_DELAY_SECONDS)
        data = to_bytes(envelope)
        if job.draft.lasts:
            self.store(job.artifacts).put(job.location, data)
            return len(data)
        return len(data) if self._put(job.artifacts, job.location, data) else 0

    def put_later(self, artifacts: str, key: str, content: MakeContent) -> Future[None]:
        """Write a file that may be lost, without making the caller wait. It replaces one of that key that still waits."""
        self._newest[artifacts, key] = content
        return self._writer.submit(self._put_newest, artifacts, key)

    def _put_newest(self, artifacts: str, key: str) -> None:
        if (content := self._newest.pop((artifacts, key), None)) is not None:
            self._put(artifacts, key, content())

    def delete_later(self, artifacts: str, key: str) -> None:
        self._newest.pop((artifacts, key), None)
        self._writer.submit(lambda: self.store(artifacts).delete(key))

    def _put(self, artifacts: str, key: str, data: bytes | memoryview) -> bool:
        try:
            self.store(artifacts).put(key, data, is_lasting=False)  # it can be made again
        except UnavailableError as error:
            log.warning("%s could not be written: %s", key, error.__cause__)
            return False
        return True


class ResultMemory:
    """Holds the latest results in RAM, up to `max_bytes`, and evicts the least recently used."""

    def __init__(self, max_bytes: int = MEMORY_BYTES) -> None:
        self._results = ByteCache[str, Envelope](max_bytes)

    def get(self, location: str) -> Envelope | None:
        return self._results.get(location)

    def put(self, location: str, envelope: Envelope) -> None:
        self._results.put(location, envelope, nbytes=ENTRY_BYTES + envelope.nbytes)
