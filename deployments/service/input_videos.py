"""Let a request name one of its tenant's videos, or that video's last frame, in place of a file.

A completed video is read like an uploaded file. For one that is queued or running, the request gets a placeholder that has
only the planned shape. The job then waits (`jobs/awaited.py`), until `input_delivery.py` replaces the placeholder by the file.
"""

import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass

from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.pipelines.features.first_frame import plan_video
from aiprod_components.pipelines.features.plugin_stages import find_encoding
from aiprod_components.pipelines.request.storage import load_request
from aiprod_components.values import NPY, PLACEHOLDER, Footage, InputAudio, InputImage, Upload, VideoShape, footage_shape
from deployments.jobs.records import AwaitedVideo, Job
from deployments.service.content import LAST_FRAME, read_last_frame, read_video
from deployments.service.documents.videos import requested_of
from deployments.service.upload_budget import ChargeBytes
from deployments.storage.stores import Storage

# What a job takes of another video, as `AwaitedVideo.kind`. LAST_FRAME is a further kind.
IMAGE = "image"  # the file of a still
VIDEO = "video"
AUDIO = "audio"
LATENTS = "latents"  # no file: an extension goes on from its source's stored results
KIND_BY_URL_KEY = {"image_url": IMAGE, "video_url": VIDEO, "audio_url": AUDIO}
NEEDED = {IMAGE: "an image", VIDEO: "a video", AUDIO: "audio"}  # for messages
_PLACEHOLDER = re.compile(PLACEHOLDER + rb"by (video_[0-9a-f]{32}) as (\w+)")

Medium = InputImage | Footage | InputAudio


@dataclass(frozen=True)
class InputVideos:
    """Reads videos as the files of requests. With `must_be_checked`, only frames that have passed moderation may be used."""

    storage: Storage
    families: Mapping[str, Family]
    must_be_checked: bool

    def read(self, source: Job, kind: str, *, charge: ChargeBytes) -> bytes:
        """Return the file that a completed video gives. Raises ConflictError and NotFoundError."""
        read = read_last_frame if kind == LAST_FRAME else read_video
        data = read(source, self.storage, must_be_checked=self.must_be_checked, charge=charge).data
        assert data is not None
        return data

    def placeholder(self, source: Job, kind: str, *, field: str) -> Medium:
        """Return what stands for the file of a video that is not completed yet. Raises InvalidRequestError."""
        data = placeholder_data(AwaitedVideo(source.id, kind))
        requested = requested_of(source)
        width, height = map(int, (requested["size"] or "0x0").split("x"))
        video = VideoShape(requested["num_frames"], height, width, requested["fps"])
        if kind in (IMAGE, LAST_FRAME):
            return InputImage(data, width / height)
        has_audio = requested["size"] is None or self._will_have_audio(source)
        if kind == VIDEO:
            return Footage(data, footage_shape(video, has_audio=has_audio))
        if not has_audio:
            raise InvalidRequestError(f"{field}: video {source.id} will have no audio; name another", field=field)
        return InputAudio(data, video.seconds)

    def _will_have_audio(self, source: Job) -> bool:
        """Return whether a job's plan has audio. Where that is unknown it counts as true, and the file decides later."""
        if (family := self.families.get(source.family)) is not None:
            with suppress(InvalidRequestError):
                request = load_request(source.record, media=str.encode, family=family)  # planning reads only the files' shapes
                if (found := find_encoding(plan_video(request, family=family, families=self.families))) is not None:
                    return found[1].sound is not None and found[1].container == "mp4"
        return True


def kind_for(source: Job, *, url_key: str, is_last_frame: bool, field: str) -> str:
    """Return what a field takes of a video. `url_key` tells the field's type. Raises InvalidRequestError if the video does not suit it."""
    kind = KIND_BY_URL_KEY[url_key]
    requested = requested_of(source)
    container = source.record.get("output_format")
    is_still = requested["num_frames"] == 1 and container != "mp4"

    def refusal(what: str, hint: str) -> InvalidRequestError:
        return InvalidRequestError(f"{field} needs {NEEDED[kind]}, and {what}", field=field, hint=hint)

    if container == NPY:
        raise refusal(f"video {source.id} is an npy file", "make it as mp4 with the same seed")
    if requested["size"] is None and kind != AUDIO:
        raise refusal(f"video {source.id} is an audio file", "send it as sound")
    if is_last_frame and kind != IMAGE:
        raise refusal(f"{LAST_FRAME} is an image", f"name {source.id} alone")
    if is_still and kind != IMAGE and requested["size"] is not None:
        raise refusal(f"video {source.id} is a still", "send it as input_reference")
    if kind == IMAGE and not is_still and not is_last_frame:
        raise refusal(f"video {source.id} is an mp4", f"name {source.id}/{LAST_FRAME} for its last frame")
    return LAST_FRAME if is_last_frame else kind


def placeholder_data(awaited: AwaitedVideo) -> bytes:
    return PLACEHOLDER + f"by {awaited.source} as {awaited.kind}".encode()


def awaited_ids(job: Job) -> dict[str, str]:
    """Return how a request names each file that a job still waits for, by the digest of its placeholder."""
    return {
        placeholder_digest(AwaitedVideo(source, kind)): f"{source}/{LAST_FRAME}" if kind == LAST_FRAME else source
        for source in job.waiting_for
        for kind in (IMAGE, VIDEO, AUDIO, LAST_FRAME)
    }


def placeholder_digest(awaited: AwaitedVideo) -> str:
    return Upload(placeholder_data(awaited)).digest


def awaited_among(uploads: Iterable[bytes]) -> list[AwaitedVideo]:
    """Return the videos that the placeholders among a request's uploads stand for."""
    matches = filter(None, map(_PLACEHOLDER.fullmatch, uploads))
    return [AwaitedVideo(match[1].decode(), match[2].decode()) for match in matches]
