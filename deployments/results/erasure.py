"""Delete what the server no longer needs from the artifact store and the database.

- `erase` deletes jobs, with the cached results that no other job owns.
- `sweep` erases expired jobs, and evicts results while the result cache is too large.
- `delete_orphans` is the periodic cleanup. Among other things, it deletes the files that a crash has left without a row.
"""

import math
import secrets
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress

from aiprod_components.errors import StorageFullError
from deployments.failures import Failure, failure_of
from deployments.jobs.pages import purge_cursors
from deployments.results.index import STEPS_PREFIX, Key, ResultIndex
from deployments.storage.artifacts import BATCH_FILES, JOB_ID, batch_file_key, job_folder, step_key
from deployments.storage.stores import Storage
from deployments.telemetry.logs import logger

log = logger(__name__)

ROWS_AT_ONCE = 200  # rows that are deleted per transaction
JOBS_AT_ONCE = 20  # jobs erased together; few, since a long video has hundreds of results
SWEPT_AT_ONCE = 60  # expired jobs that `sweep` claims at a time; other dispatchers skip the claimed jobs
FOLDERS_AT_ONCE = 10_000  # video folders that one cleanup scans
# A file without a database row may be left from a crash, or its row may still be coming. So the cleanup deletes such
# a file only if the file is older than the previous cleanup, or older than this many seconds. By then any valid file has
# its row, and no stage still writes for a deleted job.
LEFTOVER_SECONDS = 3600.0


class Eraser:
    """Deletes files and their database rows. Several processes may do so at once: finding a file gone already is no error."""

    def __init__(self, storage: Storage) -> None:
        self._storage = storage
        self._index = ResultIndex(storage.database)
        self._cleared_at = -math.inf  # when the last cleanup ended, on the database's clock
        # The cleanup's scan of video folders continues after this id. Each dispatcher starts at a random id.
        self._last_video = f"video_{secrets.token_hex(16)}"

    def erase(self, ids: Sequence[str]) -> bool:
        """Delete the ended jobs among `ids`, with their files. Return False if any of `ids` is still queued or running.

        The jobs' rows are deleted last, so that a deletion which fails halfway can be repeated.
        """
        storage = self._storage
        with suppress(StorageFullError):  # on a full disk, go on: deleting the files below frees space
            storage.jobs.expire(ids)
        # Check this only after expiring the jobs: until a job has expired, an operator can still retry it.
        live = storage.jobs.live_among(ids)
        if ended := [job for job in ids if job not in live]:
            storage.artifacts.delete_under(*map(job_folder, ended))
            for start in range(0, len(ended), JOBS_AT_ONCE):
                storage.database.run_deletion(self._erase_results, ended[start : start + JOBS_AT_ONCE])
        return not live

    def _erase_results(self, ids: Sequence[str]) -> None:
        storage = self._storage
        with storage.database.write(durable=False):
            storage.jobs.expire(ids)
            self._index.release(ids)
        storage.artifacts.delete(*self._index.drop_released(ids))
        with storage.database.write():
            storage.jobs.purge(ids)
            self._index.disown(ids)

    def erase_ownerless(self, scope: str) -> None:
        """Delete the results in a scope that no job owns. They come from an earlier release, which recorded no owners."""
        while ownerless := self._storage.database.run_deletion(self._index.drop_ownerless_in, scope, ROWS_AT_ONCE):
            self._storage.artifacts.delete(*ownerless)

    def sweep(self, *, max_bytes: int) -> None:
        """Remove expired jobs and surplus results, until nothing is due."""
        stuck: set[str] = set()
        while True:
            if expired := self._take_expired(stuck):
                stuck |= self._try_to_erase(expired)
            self.evict(max_bytes=max_bytes)
            if not expired or len(stuck) >= ROWS_AT_ONCE:  # then the store refuses all deletions
                return

    def evict(self, *, max_bytes: int) -> None:
        """Remove results until the result cache is small enough."""
        while surplus := self._storage.database.run_deletion(self._index.drop_surplus, max_bytes, ROWS_AT_ONCE):
            self._storage.artifacts.delete(*surplus)

    def _take_expired(self, stuck: set[str]) -> list[str]:
        jobs = self._storage.jobs
        try:
            return sorted(jobs.take_expired(SWEPT_AT_ONCE, stuck))
        except StorageFullError:  # their files free space
            return [job.id for job in jobs.expired(SWEPT_AT_ONCE + len(stuck)) if job.id not in stuck]

    def _try_to_erase(self, ids: Sequence[str]) -> set[str]:
        """Remove jobs, and return those that cannot be removed: they must not keep the others."""
        try:
            self.erase(ids)
        except Exception as error:
            if failure_of(error) is Failure.OUTAGE:
                raise  # each of the others would wait as long
            if len(ids) > 1:
                return {stuck for job in ids for stuck in self._try_to_erase([job])}
            log.exception("job %s has expired, and its files could not be removed yet", ids[0])
            return set(ids)
        return set()

    def delete_orphans(self) -> None:
        """Remove old batches, expired files, and what has no owner: a process died between a file and its row, or a report was lost."""
        storage = self._storage
        artifacts = storage.artifacts
        videos = filter(JOB_ID.fullmatch, self._next_videos())
        artifacts.delete_abandoned([*map(job_folder, videos), STEPS_PREFIX, BATCH_FILES])
        storage.database.run_deletion(purge_cursors, storage.database)
        storage.database.run_deletion(storage.batches.purge)
        artifacts.delete(*storage.database.run_deletion(self._purge_files))
        while gone := self._index.gone_owners(JOBS_AT_ONCE):
            self.erase(gone)
        while ownerless := storage.database.run_deletion(self._index.drop_ownerless, ROWS_AT_ONCE):
            artifacts.delete(*ownerless)
        self._clear_leftovers()

    def _purge_files(self) -> list[str]:
        """Delete the rows of expired files, and return their keys."""
        with self._storage.database.write():
            keys = list(map(batch_file_key, self._storage.files.purge()))
            self._storage.leftovers.note(keys)
        return keys

    def _next_videos(self) -> list[str]:
        """Return the videos after those of the last clearing. After the last one it begins with the first again."""
        artifacts = self._storage.artifacts
        videos = artifacts.folders_after("videos", self._last_video, limit=FOLDERS_AT_ONCE)
        if lacking := FOLDERS_AT_ONCE - len(videos):
            videos += [each for each in artifacts.folders_after("videos", "", limit=lacking) if each <= self._last_video]
        if videos:
            self._last_video = videos[-1]
        return videos

    def _clear_leftovers(self) -> None:
        """Remove the files without a row at the places that were noted before the last clearing, or long ago."""
        storage = self._storage
        leftovers = storage.leftovers
        steps = set(storage.artifacts.keys_under(STEPS_PREFIX))
        until = max(self._cleared_at, leftovers.read_clock() - LEFTOVER_SECONDS)
        while due := leftovers.read_due(until, ROWS_AT_ONCE):
            self._delete_unnamed(due, steps)
            storage.database.run_deletion(leftovers.forget, due, until)
        ended_orphans = [step_key(*Key.of_file(file)) for file in select_in_groups(steps, self._index.find_orphans_of_ended_jobs)]
        storage.database.run_deletion(leftovers.note, set(ended_orphans) - select_in_groups(ended_orphans, leftovers.find))
        self._cleared_at = leftovers.read_clock()

    def _delete_unnamed(self, locations: Sequence[str], steps: set[str]) -> None:
        """Delete what no row names at noted places, and take it out of the stored `steps`."""
        storage = self._storage
        job_of = {location: location.split("/")[1] for location in locations if location.startswith("videos/")}
        gone = storage.jobs.missing_among(job_of.values())
        storage.artifacts.delete_under(*(prefix for prefix, job in job_of.items() if job in gone))
        file_ids = [location.rpartition("/")[2] for location in locations if location.startswith(BATCH_FILES)]
        storage.artifacts.delete(*map(batch_file_key, storage.files.missing_among(file_ids)))
        results = {file for location in locations if location.startswith(STEPS_PREFIX) for file in Key.of_file(location).files}
        orphans = self._index.find_orphans(results & steps)
        storage.artifacts.delete(*orphans)
        steps -= orphans


def select_in_groups(names: Iterable[str], choose: Callable[[Sequence[str]], set[str]]) -> set[str]:
    """Return the names that a query chooses. Asks the database about ROWS_AT_ONCE names at a time."""
    every = list(names)
    return {name for start in range(0, len(every), ROWS_AT_ONCE) for name in choose(every[start : start + ROWS_AT_ONCE])}
