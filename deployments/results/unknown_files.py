"""Find files in the artifact store that are named like the server's files, but are unknown to the database.

Such files appear, for example, after an older backup of the database was restored. The server never deletes them
on its own, since it cannot prove that it wrote them. An operator can have them deleted.
"""

from collections.abc import Sequence
from dataclasses import dataclass

from deployments.results.erasure import select_in_groups
from deployments.results.index import STEPS_PREFIX, Key, ResultIndex
from deployments.storage.artifacts import BATCH_FILES, JOB_ID, OWN_KEY, batch_file_key, job_folder, step_key, upload_folder
from deployments.storage.stores import Storage


@dataclass(frozen=True)
class UnknownFiles:
    """Lists what the database does not know: `videos` by job id, and uploaded `files` and cached `results` by store key."""

    videos: set[str]
    files: set[str]
    results: set[str]


def find_unknown(storage: Storage) -> UnknownFiles:
    """Scan the store for unknown files.

    A running server notes a location in the table `leftovers` before it adds or removes a file there (`jobs/leftovers.py`).
    Files at such noted locations are skipped.
    """
    artifacts = storage.artifacts
    index = ResultIndex(storage.database)
    find_noted = storage.leftovers.find

    # Each of these three functions takes some candidates, and returns the candidates that are unknown and not noted.
    def choose_videos(ids: Sequence[str]) -> set[str]:
        noted = find_noted([*map(job_folder, ids), *map(upload_folder, ids)])
        return {job for job in storage.jobs.missing_among(ids) if noted.isdisjoint((job_folder(job), upload_folder(job)))}

    def choose_files(keys: Sequence[str]) -> set[str]:
        ids = [key.rpartition("/")[2] for key in set(keys) - find_noted(keys)]
        return set(map(batch_file_key, storage.files.missing_among(ids)))

    def choose_results(keys: Sequence[str]) -> set[str]:
        # A file is either a result, `steps/SCOPE/IDENTITY`, or its sampler checkpoint, which adds `.state` to that key.
        # Both are noted under the key of the result, which `step_key` builds.
        noted = find_noted([step_key(*Key.of_file(key)) for key in keys])
        # An orphan is a file that the result index does not list, and that no live job or draft owns.
        # The database still knows the orphans that an ended job owns. Only the other orphans are unknown.
        unknown = index.find_orphans(keys) - index.find_orphans_of_ended_jobs(keys)
        return {key for key in unknown if step_key(*Key.of_file(key)) not in noted}

    return UnknownFiles(
        videos=select_in_groups(filter(JOB_ID.fullmatch, artifacts.folders("videos")), choose_videos),
        files=select_in_groups(filter(OWN_KEY.fullmatch, artifacts.keys_under(BATCH_FILES)), choose_files),
        results=select_in_groups(filter(OWN_KEY.fullmatch, artifacts.keys_under(STEPS_PREFIX)), choose_results),
    )


def delete_unknown(storage: Storage, found: UnknownFiles) -> None:
    """Delete the files in `found` that a second scan shows to be still unknown."""
    now = find_unknown(storage)
    storage.artifacts.delete_under(*map(job_folder, found.videos & now.videos))
    storage.artifacts.delete(*(found.files & now.files), *(found.results & now.results))
