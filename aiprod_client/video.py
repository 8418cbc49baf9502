"""Define the dataclasses for the server's responses: jobs, their steps and events, pages of jobs, and files."""

import base64
import logging
import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from html import escape
from pathlib import Path
from typing import TYPE_CHECKING, Any

from aiprod_client.files import writing

if TYPE_CHECKING:  # the client does not need NumPy
    import numpy as np
    from numpy.typing import NDArray

QUEUED = "queued"
IN_PROGRESS = "in_progress"
COMPLETED = "completed"
FAILED = "failed"
CANCELLED = "cancelled"
FINAL = (COMPLETED, FAILED, CANCELLED)

log = logging.getLogger("aiprod_client")


@dataclass(frozen=True)
class JobError:
    """Why a job failed."""

    code: str
    message: str


@dataclass(frozen=True)
class JobProgress:
    """The step that a job is running, and its progress: `done` of `total` parts, such as denoising steps."""

    step: str
    stage: str
    done: int = 0
    total: int = 0


@dataclass(frozen=True)
class Verdict:
    """The result of the server's content moderation.

    `checked` is the number of texts and frames that were scored, and `scores` has the highest score for each label.
    If something was `flagged`, `subject` says what it was, and `categories` says why.
    """

    flagged: bool
    subject: str | None = None
    categories: tuple[str, ...] = ()
    scores: Mapping[str, float] = field(default_factory=dict[str, float], hash=False)
    checked: int = 0


@dataclass(frozen=True)
class AppliedLora:
    """A LoRA that was applied in a step.

    For a model with a high-noise and a low-noise transformer, `transformer` is `high`, `low` or `both`. Otherwise it is None.
    """

    name: str
    scale: float = 0.0
    transformer: str | None = None


@dataclass(frozen=True)
class StageReceipt:
    """A finished step of a job: where it ran, and for how many seconds it waited and ran.

    With `cache_hit`, nothing ran: an earlier result was used. A moderation step has a `verdict`. `loras` are the LoRAs applied.
    `run_seconds` is the time on the device, and `host_seconds` the time of the work before and after, such as encoding.
    `left_out` is the work that `acceleration` skipped, such as `50 of 100 passes`.
    For a replica with several GPUs, `ranks` has the number of GPUs that ran each sampler step.
    """

    step: str
    stage: str
    replica: str | None = None
    queued_seconds: float = 0.0
    run_seconds: float = 0.0
    cache_hit: bool = False
    attempt: int = 1
    verdict: Verdict | None = None
    host_seconds: float = 0.0
    loras: tuple[AppliedLora, ...] = ()
    left_out: str | None = None
    ranks: tuple[int, ...] = ()


@dataclass(frozen=True)
class Finding:
    """Something that the technical check noticed in a finished video: its kind, where it begins, and a sentence.

    The kinds are `black`, `no_motion`, `flicker`, `cut`, `silence`, `first_frame` and `low_quality`. It may be what the prompt asked for.
    """

    kind: str
    at_seconds: float
    text: str


@dataclass(frozen=True)
class VideoJob:
    """A video job in one of its states.

    `status` is `queued`, `in_progress`, `completed`, `failed` or `cancelled`. `progress` is in percent, `seconds` is the length of the
    video, and times are seconds since 1970. `stages` has the finished steps, `current` the running one, `error` the reason of a failure.
    `warnings` are sentences: what differs from the request, or was not understood.
    `findings` is what the technical check noticed in the finished video (None: it was not made). `quality` is the score of the draft that
    was chosen, from 0 to 1 (None: no candidates were scored).
    A `draft` can be finished; the new job names it in `finished_from_video_id`. An extension has `extended_from_video_id`.
    With `stream_broken`, the video's beginning was made anew, so `play` fails: download the finished video instead.
    `queue_hold` says why a queued job waits for an operator: `paused`, or `tenant_held`.
    `metadata` are your own texts, from the request or the source video. `deadline_seconds` is the request's deadline.
    `record` is the server's whole response, including fields that this version of the client does not know.
    """

    id: str
    status: str
    object: str = "video"
    created_at: float | None = None
    completed_at: float | None = None
    expires_at: float | None = None
    model: str | None = None
    pipeline: str | None = None
    prompt: str | None = None
    progress: int = 0
    seconds: float | None = None
    size: str | None = None
    num_frames: int | None = None
    fps: float | None = None
    seed: int | None = None
    error: JobError | None = None
    remixed_from_video_id: str | None = None
    priority: int = 0
    queue_position: int | None = None
    current: JobProgress | None = None
    stages: tuple[StageReceipt, ...] = ()
    cost: float | None = None
    media_type: str | None = None
    frames_sha256: str | None = None
    record: Mapping[str, Any] = field(default_factory=dict[str, Any], repr=False, hash=False)
    warnings: tuple[str, ...] = ()
    findings: tuple[Finding, ...] | None = None
    quality: float | None = None
    draft: bool = False
    finished_from_video_id: str | None = None
    extended_from_video_id: str | None = None
    stream_broken: bool = False
    metadata: Mapping[str, str] = field(default_factory=dict[str, str], hash=False)
    queue_hold: str | None = None
    deadline_seconds: float | None = None

    @property
    def is_final(self) -> bool:
        """Whether the job has ended: completed, failed or cancelled."""
        return self.status in FINAL


@dataclass(frozen=True)
class VideoEvent:
    """The new state of a job that has changed."""

    job: VideoJob


@dataclass(frozen=True)
class PreviewEvent:
    """A small image of the unfinished video."""

    image: bytes = field(repr=False)
    media_type: str = "image/webp"

    def _repr_html_(self) -> str:
        """Show the image in a notebook."""
        return as_html(self.image, self.media_type)


Event = VideoEvent | PreviewEvent


@dataclass(frozen=True)
class VideoPage:
    """One page of a list of jobs. If it `has_more`, pass `last_id` as `after` to get the next one."""

    data: tuple[VideoJob, ...]
    first_id: str | None = None
    last_id: str | None = None
    has_more: bool = False


@dataclass(frozen=True)
class Content:
    """A downloaded file. `data` is empty if the bytes were written to a file."""

    media_type: str
    size: int
    data: bytes = field(default=b"", repr=False)

    def _repr_html_(self) -> str | None:
        """Show the file in a notebook, if the bytes are here."""
        return as_html(self.data, self.media_type) if self.data else None


@dataclass(frozen=True)
class StageTime:
    """How long a step ran at its stage, in seconds. `left_out` is what `acceleration` saved in it."""

    step: str
    stage: str
    seconds: float
    left_out: str | None = None


def time_of(receipt: StageReceipt) -> StageTime:
    return StageTime(receipt.step, receipt.stage, receipt.run_seconds + receipt.host_seconds, receipt.left_out)


@dataclass(frozen=True)
class GeneratedVideo:
    """A finished video (mp4), still image (PNG, WebP), audio (m4a, wav) or file of raw frames (npy).

    `data` is the file. `frames_sha256` is the hash of its frames (of audio, its samples), which the same seed and settings reproduce.
    `seconds` is the time from the request to the file; `timings` has the steps alone, without waiting and transfers. `id` is None if this
    process made the video. `warnings` are sentences: what differs from the request, or was not understood.
    """

    data: bytes = field(repr=False)
    seed: int
    pipeline: str
    frames_sha256: str
    seconds: float
    timings: tuple[StageTime, ...]
    media_type: str = "video/mp4"
    id: str | None = None
    warnings: tuple[str, ...] = ()

    def save(self, path: str | os.PathLike[str]) -> Path:
        """Write the file, whole or not at all, and return its path. The `warnings` are logged, since the file does not have them."""
        with writing(Path(path)) as file:
            file.write(self.data)
        for warning in self.warnings:
            log.warning("%s: %s", path, warning)
        return Path(path)

    def _repr_html_(self) -> str:
        """Show the video, image or audio in a notebook, with its warnings."""
        return as_html(self.data, self.media_type) + "".join(f"<p>{escape(warning)}</p>" for warning in self.warnings)


@dataclass(frozen=True, eq=False)
class GeneratedFrames:
    """The exact frames of a finished video, as a Serve handle returns them.

    `pixels` is a read-only array of RGB values, in the shape (frames, height, width, 3). `frames_sha256` is the hash of its bytes.
    `id` is the job's. `warnings` are sentences: what differs from the request, or was not understood.
    """

    pixels: "NDArray[np.uint8]" = field(repr=False)
    fps: float
    seed: int
    frames_sha256: str
    id: str
    warnings: tuple[str, ...] = ()


def as_html(data: bytes, media_type: str) -> str:
    """Return the element that plays or shows a file."""
    if media_type == "application/x-npy":  # no browser plays it, and it would make the notebook very large
        return f"<p>raw frames, {len(data):,} bytes</p>"
    url = f"data:{media_type};base64,{base64.b64encode(data).decode()}"
    source = f'src="{escape(url)}"'
    match media_type.partition("/")[0]:
        case "image":
            return f"<img {source}>"
        case "audio":
            return f"<audio controls {source}></audio>"
        case _:
            return f"<video controls loop {source}></video>"


@dataclass(frozen=True)
class VideoLinks:
    """URLs for a browser, each of which opens one file of a video, its stream or its events.

    They work until `expires_at`, in seconds since 1970, unless the video is deleted or the key is revoked.
    With `ends_with_key`, that time is when the API key expires.
    """

    id: str
    expires_at: int
    video: str
    thumbnail: str
    spritesheet: str
    preview: str
    stream: str
    events: str
    ends_with_key: bool = False
