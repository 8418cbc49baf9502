"""Find the file of a job that a client downloads: the video, its thumbnail, spritesheet or last frame, or a preview."""

import hashlib
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass, replace

from aiprod_components.errors import (
    ConflictError,
    InvalidRequestError,
    MissingArtifactError,
    ModerationError,
    NotFoundError,
    Subcode,
)
from aiprod_components.media.output.thumbnails import last_frame
from aiprod_components.pipelines.features.moderation import VIDEO_CHECK
from aiprod_components.values import AUDIO_TYPES
from deployments.jobs.records import COMPLETED, LIVE, Job
from deployments.service.auth import Link
from deployments.service.documents.videos import requested_of, warnings_of
from deployments.service.file_ranges import FileRange
from deployments.service.upload_budget import ChargeBytes
from deployments.storage.artifacts import LINK_SECONDS, ArtifactStore, file_key, preview_key
from deployments.storage.file_names import download_file_name
from deployments.storage.stores import Storage

VARIANTS = ("video", "thumbnail", "spritesheet", "preview")  # the stored files of a job
LAST_FRAME = "last_frame"  # a further variant, which is decoded from the video when it is asked for


@dataclass(frozen=True)
class Content:
    """Describes a file to send to a client."""

    name: str  # the file name under which the client should save it
    key: str  # its key in the artifact store
    media_type: str
    size: int
    etag: str
    store: ArtifactStore
    link: str | None = None  # a URL at which the bucket serves the file directly
    data: bytes | None = None  # the bytes of a last frame, or of a preview, whose file may be overwritten at any moment
    warnings: tuple[str, ...] = ()  # the job's warnings, if it has finished

    def large_range(self, start: int, end: int) -> FileRange | None:
        """Return the byte range if it is large enough for Serve's proxy to send it, or None if the ingress sends it.

        Our code in the proxy (`deployments/api/front/`) reads large downloads straight from the artifact store.
        """
        file = FileRange(self.key, start, end)
        return file if self.data is None and file.is_large else None

    async def read(self, start: int, end: int) -> AsyncIterator[bytes]:
        """Yield the bytes from `start` up to `end`, not included."""
        if self.data is not None:
            yield self.data[start:end]
            return
        async for chunk in self.store.read(self.key, start=start, end=end):
            yield chunk


def find_content(job: Job, variant: str, storage: Storage, must_be_checked: bool) -> Content:
    """Find one of a job's files. With `must_be_checked`, only frames that have passed moderation may be shown.

    Raises InvalidRequestError for an unknown variant, ConflictError if the file does not exist yet or may not be shown,
    and NotFoundError if it is gone.
    """
    if variant not in VARIANTS:
        raise InvalidRequestError(f"variant must be one of {', '.join(VARIANTS)}, {LAST_FRAME}, got {variant[:60]!r}", field="variant")
    key, media_type = _locate(job, variant, must_be_checked=must_be_checked)
    name = download_file_name(requested_of(job)["prompt"], video_id=job.id, variant=variant, media_type=media_type)
    if variant == "preview":
        return _read_preview(name, key, media_type, storage.artifacts)
    stat = storage.artifacts.stat(key)
    if stat is None:
        raise NotFoundError(f"the {variant} of video {job.id} does not exist any more", field="variant")
    link = storage.artifacts.link(key)
    return Content(name, key, media_type, stat.size, stat.etag, storage.artifacts, link, warnings=tuple(warnings_of(job)))


def read_video(job: Job, storage: Storage, *, must_be_checked: bool, charge: ChargeBytes) -> Content:
    """Return a job's finished file with its `data`, after passing its size to `charge`. Raises what `find_content` raises."""
    content = find_content(job, "video", storage, must_be_checked)
    charge(content.size)
    try:
        return replace(content, data=storage.artifacts.get(content.key), link=None)
    except MissingArtifactError as error:
        raise NotFoundError(f"the file of video {job.id} does not exist any more", field="video_id") from error


def read_last_frame(job: Job, storage: Storage, *, must_be_checked: bool, charge: ChargeBytes) -> Content:
    """Return the last frame of a job's file as a PNG. Raises what `find_content` raises."""
    video = read_video(job, storage, must_be_checked=must_be_checked, charge=charge)
    assert video.data is not None
    if not video.media_type.startswith(("video/", "image/")):
        raise NotFoundError(f"video {job.id} is {video.media_type}, and has no {LAST_FRAME}; leave variant out", field="variant")
    data = last_frame(video.data, video.media_type)
    name = download_file_name(requested_of(job)["prompt"], video_id=job.id, variant=LAST_FRAME, media_type="image/png")
    return replace(video, name=name, media_type="image/png", size=len(data), etag=hashlib.sha256(data).hexdigest()[:32], data=data)


def for_viewer(content: Content, variant: str, link: Link) -> Content:
    """Adapt a file for the holder of a signed link.

    The file's name and its warnings may quote the prompt, which the holder must not see. A bucket's URL must not outlast the link.
    """
    name = download_file_name("", video_id=link.video_id, variant=variant, media_type=content.media_type)
    ends_sooner = link.expires_at < time.time() + LINK_SECONDS
    return replace(content, name=name, link=None if ends_sooner else content.link, warnings=())


def no_such_video(video_id: str, *, field: str | None = None) -> NotFoundError:
    return NotFoundError(
        f"there is no video {video_id[:60]!r}", field=field, hint="GET /v1/videos lists those there are", subcode=Subcode.VIDEO_NOT_FOUND
    )


def not_completed(job: Job, *, field: str) -> ConflictError:
    """Say that a video has no file yet, or will never have one."""
    way_out = "wait until it is completed" if job.status in LIVE else "make it again, or choose one that is completed"
    return ConflictError(f"video {job.id} is {job.shown_status}; {way_out}", field=field)


def _read_preview(name: str, key: str, media_type: str, store: ArtifactStore) -> Content:
    """Read a preview at once, since the next one overwrites it."""
    try:
        data = store.get(key)
    except MissingArtifactError as error:
        raise NotFoundError("the preview does not exist any more", field="variant") from error
    return Content(name, key, media_type, len(data), hashlib.sha256(data).hexdigest()[:32], store, data=data)


def _locate(job: Job, variant: str, *, must_be_checked: bool) -> tuple[str, str]:
    if variant == "preview":
        # the preview has passed moderation, but shows what was refused later
        if job.error is not None and job.error["code"] == ModerationError.code:
            raise not_completed(job, field="video_id")
        if not job.progress.get("preview"):
            raise ConflictError(
                f"video {job.id} is {job.shown_status} and has no preview; previews are made while it is denoised, once a client has "
                "asked for one or watches the video",
                field="variant",
            )
        return preview_key(job.id, job.attempt, is_checked=must_be_checked), "image/webp"
    if job.status != COMPLETED or job.output is None:
        raise not_completed(job, field="video_id")
    if variant not in (files := job.output["files"]):
        raise NotFoundError(f"video {job.id} is an audio file and has no {variant}; leave variant out to get the audio", field="variant")
    if must_be_checked and files["video"][0] not in AUDIO_TYPES.values() and not _has_passed(job):
        way_out = "ask for it again with the same seed, or remix it with the same prompt"
        raise ConflictError(f"video {job.id} was made before moderation was turned on, and is not shown; {way_out}", field="video_id")
    return file_key(job.output["prefix"], variant), files[variant][0]


def _has_passed(job: Job) -> bool:
    """Return whether the attempt that completed a job had its video checked. Had that been refused, the job would have failed."""
    return any(receipt["step"] == VIDEO_CHECK and receipt["attempt"] == job.attempt for receipt in job.receipts)
