"""Give waiting jobs the videos that they wait for, or fail them with the reason why a video will not come.

A video's file is copied into the job's uploads. From then on the job is like one whose client had uploaded that file.
Any number of processes may deliver at once: the first to write the job's row wins, and all write the same files.
"""

from collections.abc import Collection
from dataclasses import replace
from typing import Any

from aiprod_components.errors import (
    AiprodError,
    DatabaseUnavailableError,
    InputFailedError,
    InvalidRequestError,
    LoraChangingError,
    MissingArtifactError,
    PluginMissingError,
    StorageFullError,
    StoreRefusedError,
    StoreUnavailableError,
)
from aiprod_components.media.uploads import check_media
from aiprod_components.pipelines.request.storage import with_upload
from deployments.failures import is_transient
from deployments.jobs.records import COMPLETED, FAILED, IS_PARTIAL, LIVE, QUEUED, WAITING_FOR, AwaitedVideo, Job
from deployments.jobs.tables import jobs
from deployments.results.index import ResultIndex
from deployments.service.input_videos import AUDIO, LATENTS, VIDEO, InputVideos, Medium, placeholder_digest
from deployments.service.job_plans import load_job_request
from deployments.service.parsing.job_options import JobFields
from deployments.service.parsing.planned_request import plan_request
from deployments.storage.artifacts import upload_folder, upload_key
from deployments.telemetry.logs import logger

log = logger(__name__)

AFFECT_ALL_JOBS = (DatabaseUnavailableError, StoreUnavailableError, StoreRefusedError, StorageFullError)
MAX_CAUSE_LENGTH = 1000  # in a chain of failures, each message ends with the one before


class InputDelivery:
    """Serves the jobs whose awaited videos have ended. Its methods block."""

    def __init__(self, videos: InputVideos) -> None:
        self._videos = videos
        self._storage = videos.storage

    def deliver_due(self, source: str | None = None) -> list[Job]:
        """Serve all such jobs, or those that wait for `source`, and return those that have failed. Raises AFFECT_ALL_JOBS."""
        failed: list[Job] = []
        for job_id, awaited in self._storage.awaited.due(source).items():
            if (job := self._storage.jobs.get(job_id)) is None or job.status != QUEUED:
                continue
            try:
                self._deliver(job, [each for each in awaited if each.source in job.waiting_for])
            except AFFECT_ALL_JOBS:
                raise
            except MissingArtifactError:
                failed += self._fail(job, InvalidRequestError("an upload of this job does not exist any more", hint="send it again"))
            except Exception as error:  # noqa: BLE001 - one job must not hold up the others
                if is_transient(error):
                    log.warning("job %s could not get its input yet: %s", job.id, error)
                else:
                    failed += self._fail(job, error)
        return failed

    def _deliver(self, job: Job, awaited: Collection[AwaitedVideo]) -> None:
        storage = self._storage
        sources = {each.source: storage.jobs.get_owned(job.tenant, each.source) for each in awaited}
        if not sources or any(source is not None and source.status in LIVE for source in sources.values()):
            return  # another process was faster, or an operator has just retried the video
        record = job.record
        for each in awaited:
            source = _completed(each.source, sources[each.source])
            if each.kind != LATENTS:
                record = with_upload(record, self._copy(source, each.kind, to=job), instead_of=placeholder_digest(each))
        shown = {name: value for name, value in job.shown.items() if name != WAITING_FOR}
        if still_awaited := [each for each in job.waiting_for if each not in sources]:
            shown[WAITING_FOR] = still_awaited
        elif record != job.record:
            shown["warnings"] = self._warnings(replace(job, record=record))
        with storage.database.write():
            is_resolved = storage.awaited.resolve(job, awaited, record=record, shown=shown, is_last=not still_awaited)
            for each in awaited:
                if is_resolved and each.kind == LATENTS:
                    ResultIndex(storage.database).inherit(job.id, source=each.source)

    def _copy(self, source: Job, kind: str, *, to: Job) -> Medium:
        """Check a video's file like an upload, and store it as one."""
        files = {f"video {source.id}": self._videos.read(source, kind, charge=lambda size: None)}
        is_image = kind not in (VIDEO, AUDIO)
        media = check_media(images=files if is_image else {}, footage=files if kind == VIDEO else {}, audio=files if kind == AUDIO else {})
        (medium,) = (*media.images.values(), *media.footage.values(), *media.audio.values())
        self._storage.leftovers.note([upload_folder(to.id)])  # the job may be deleted meanwhile
        self._storage.artifacts.put(upload_key(to.id, medium.digest), medium.data)
        return medium

    def _warnings(self, job: Job) -> list[str]:
        """Return a job's warnings, with those that only the real files show. Raises InvalidRequestError as for a new request."""
        known: list[str] = job.shown.get("warnings", [])
        if (family := self._videos.families.get(job.family)) is None:
            return known
        try:
            request = load_job_request(job, family=family, storage=self._storage)
            planned = plan_request(request, family=family, families=self._videos.families, options=JobFields())
        except LoraChangingError, PluginMissingError:  # a dispatcher waits for these, within its limits
            return known
        for loss in planned.losses:
            if loss not in known and loss.field != "size" and not job.shown.get(IS_PARTIAL):
                raise InvalidRequestError(str(loss), field=loss.field)
        return list(dict.fromkeys((*known, *planned.warnings)))

    def _fail(self, job: Job, error: Exception) -> list[Job]:
        """Fail a job, unless it has changed: another process may have served it, and its source may have been deleted since."""
        failure: dict[str, Any] = {"code": "internal", "message": "the server failed on this job; its log says why under the job's id"}
        if isinstance(error, AiprodError):
            failure = {"code": error.code if isinstance(error, InvalidRequestError) else InputFailedError.code, "message": error.message}
        else:
            log.error("job %s could not get its input", job.id, exc_info=error)
        return self._storage.jobs.fail_queued((jobs.c.id == job.id) & (jobs.c.version == job.version), failure, 1)


def _completed(video_id: str, source: Job | None) -> Job:
    """Return an awaited video that has ended. Raises InputFailedError unless it is completed."""
    if source is not None and source.status == COMPLETED:
        return source
    if source is not None and source.status == FAILED and source.error is not None:
        raise InputFailedError(f"its input, video {video_id}, has failed: {source.error['message'][-MAX_CAUSE_LENGTH:]}")
    end = "deleted" if source is None else source.status
    raise InputFailedError(f"its input, video {video_id}, was {end}", hint="make both videos again")
