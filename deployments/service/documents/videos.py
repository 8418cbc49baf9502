"""Describe a job as the `Video` object that its client gets: OpenAI's object, with more fields.

The API reference is generated from these types. They are TypedDicts and not pydantic models, so that answering a
client's poll needs no validation.

A video's field `stages` lists its finished steps, each as a `StageLine`. `VerdictLine` and `LoraLine` are parts of
such an entry.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Annotated, Any, Literal, NotRequired, TypedDict, cast

from pydantic import Field

from aiprod_components.errors import CancelledError
from aiprod_components.pipelines.features.drafts import draft_shape
from aiprod_components.pipelines.request.mixins import Extendable, WithDraft
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.plan import Plan
from aiprod_components.values import VideoShape
from deployments.jobs.records import COMPLETED, IN_PROGRESS, IS_PARTIAL, QUEUED, Hold, Job

FRAME_RATE_TOLERANCE = 0.0005  # frame rates this close count as equal: a file stores 23.976 as 24000/1001


class JobError(TypedDict):
    """Why a video job failed."""

    code: str
    message: str


class CurrentStep(TypedDict):
    """The step that runs now. `done` and `total` count its iterations; both are 0 when the step has just started."""

    step: str
    stage: str
    done: int
    total: int


Status = Literal["queued", "in_progress", "completed", "failed", "cancelled"]


class VerdictLine(TypedDict):
    """What the moderator found in one check."""

    flagged: bool
    subject: Annotated[str | None, Field(description="Which text or frame was refused; null if nothing was.")]
    categories: Annotated[list[str], Field(description="The moderation labels that caused the refusal.")]
    scores: Annotated[dict[str, float], Field(description="The highest score of each label, from 0 to 1.")]
    checked: Annotated[int, Field(description="Number of texts and frames that were scored.")]


class LoraLine(TypedDict):
    """A LoRA that a step applied. For a model with two transformers, `transformer` says which one the LoRA changed."""

    name: str
    scale: float
    transformer: NotRequired[Annotated[str, Field(description="Which transformer the LoRA changed: high (noise), low (noise) or both.")]]


class StageLine(TypedDict):
    """The receipt of a finished step: where it ran, how long it waited and ran, or that its result came from the result cache."""

    step: str
    stage: str
    replica: str
    queued_seconds: float
    run_seconds: Annotated[float, Field(description="For how long the step held its device.")]
    host_seconds: NotRequired[
        Annotated[float, Field(default=0.0, description="Work before and after that, such as reading uploads, encoding and storing.")]
    ]
    ended_at: NotRequired[Annotated[float, Field(description="When it ended, if it ran.")]]
    gpus: NotRequired[Annotated[int, Field(default=0, description="Number of GPUs used; 0 on a CPU.")]]
    cache_hit: bool
    attempt: int
    text: NotRequired[Annotated[str | None, Field(default=None, description="What a language model wrote: the enhanced prompt.")]]
    warning: NotRequired[
        Annotated[str | None, Field(default=None, description="Why the prompt was not enhanced; also in the video's `warnings`.")]
    ]
    verdict: NotRequired[Annotated[VerdictLine | None, Field(default=None, description="Of a check by the moderator.")]]
    shape: NotRequired[
        Annotated[dict[str, Any] | None, Field(default=None, description="Size, length and frame rate of a file that another server made.")]
    ]
    loras: NotRequired[Annotated[list[LoraLine], Field(description="The LoRAs that acted in it; absent if none did.")]]
    left_out: NotRequired[Annotated[str, Field(description="What `acceleration` left out, such as `50 of 100 passes`; absent if nothing.")]]
    ranks: NotRequired[
        Annotated[list[int], Field(description="On how many ranks each of its sampler steps ran; absent unless its replica has several.")]
    ]


class FindingLine(TypedDict):
    """Something that the technical check noticed in a finished video. It may be what the prompt asked for."""

    kind: Annotated[str, Field(description="black, no_motion, flicker, cut, silence, first_frame or low_quality.")]
    at_seconds: Annotated[float, Field(description="Where it begins.")]
    text: Annotated[str, Field(description="The same in words.")]


class Requested(TypedDict):
    """The fields of a Video that come from its request. A job stores them as `shown`."""

    prompt: str
    seconds: Annotated[str, Field(description="Exact length: num_frames / fps.")]
    size: Annotated[str | None, Field(description="WIDTHxHEIGHT in pixels; null for audio only.")]
    num_frames: int
    fps: float
    seed: int
    warnings: Annotated[list[str], Field(description="What differs from the request, or was not understood, in sentences.")]
    stream: NotRequired[Annotated[bool, Field(default=False, description="Whether it was asked for with `stream`; absent if not.")]]
    deadline_seconds: NotRequired[Annotated[float, Field(description="The request's deadline; absent if it has none.")]]
    input_video_ids: NotRequired[Annotated[list[str], Field(description="The videos that its request names as files; absent if none.")]]
    waiting_for: NotRequired[Annotated[list[str], Field(description="The videos that it has yet to get; absent if none.")]]
    draft: Annotated[
        bool, Field(description="Whether it is a draft, which can be finished. Size and length are those of the draft's own file.")
    ]


class Video(Requested):
    """A video job. Times are in seconds since 1970."""

    id: str
    object: Literal["video"]
    model: str
    pipeline: str
    status: Status
    progress: Annotated[int, Field(ge=0, le=100, description="Percent complete.")]
    created_at: int
    completed_at: int | None
    expires_at: int | None
    error: JobError | None
    remixed_from_video_id: Annotated[str | None, Field(description="The video that this one was made from, by a remix, edit or extension.")]
    finished_from_video_id: Annotated[str | None, Field(description="The draft that this video finishes.")]
    extended_from_video_id: Annotated[str | None, Field(description="The video that this one extends.")]
    stream_broken: Annotated[bool, Field(description="Whether its stream was broken off, since its beginning was made anew.")]
    priority: int
    metadata: Annotated[dict[str, str], Field(description="Your own texts, from the request or the source video.")]
    queue_position: Annotated[int | None, Field(description="1 is next; null when the job does not wait. An estimate.")]
    queue_hold: Annotated[
        Hold | None,
        Field(description="Why it waits for an operator: the server is paused, or its tenant may run no jobs."),
    ]
    current: CurrentStep | None
    stages: Annotated[list[StageLine], Field(description="The finished steps.")]
    cost: Annotated[float, Field(description="Predicted work: thousands of tokens, each counted once per pass through the denoiser.")]
    media_type: Annotated[str | None, Field(description="Content type of the finished file.")]
    frames_sha256: Annotated[str | None, Field(description="SHA-256 of the decoded frames: equal frames have equal values.")]
    quality: Annotated[
        float | None, Field(description="Score of the draft that was chosen, from 0 to 1; null where drafts were not judged.")
    ]
    findings: Annotated[
        list[FindingLine] | None, Field(description="What the technical check noticed in the finished video; null where it was not made.")
    ]
    # What the clients of SGLang and vLLM-Omni read.
    num_outputs: Annotated[int, Field(description="1 once it is completed, else 0.")]
    stage_durations: Annotated[dict[str, float], Field(description="Seconds of work, by stage.")]
    inference_time_s: Annotated[float | None, Field(description="Their sum, once it is completed.")]


class OpenRouterVideo(TypedDict):
    """A video job, as OpenRouter's clients read it. `GET /v1/videos/{id}` has its other fields."""

    id: str
    status: Literal["pending", "in_progress", "completed", "failed", "cancelled"]
    polling_url: str
    unsigned_urls: NotRequired[Annotated[list[str], Field(description="The finished file. It opens without an API key for an hour.")]]
    error: NotRequired[Annotated[str, Field(description="Why the job failed.")]]
    warnings: list[str]


class DeletedVideo(TypedDict):
    """Confirms that a video was deleted."""

    id: str
    object: Literal["video.deleted"]
    deleted: Literal[True]


def describe_request(request: VideoRequest, plan: Plan, *, warnings: Sequence[str] = ()) -> Requested:
    is_draft = isinstance(request, WithDraft) and request.draft
    video = plan.shape or (draft_shape(plan) if is_draft else request.finished_video)
    return {
        "prompt": request.prompts[-1] if isinstance(request, Extendable) and request.extends else request.prompt,
        "seconds": _length(video),
        "size": f"{video.width}x{video.height}" if request.has_frames else None,
        "num_frames": video.num_frames,
        "fps": video.frame_rate,
        "seed": request.seed,
        "draft": is_draft,
        "warnings": list(warnings),
    }


def _length(video: VideoShape) -> str:
    return f"{video.seconds:.4f}".rstrip("0").rstrip(".")


def requested_of(job: Job) -> Requested:
    """Return what `describe_request` has said of a job, with defaults for what old rows lack."""
    requested = {"draft": False, "warnings": [], **job.shown}
    requested.pop(IS_PARTIAL, None)
    return cast(Requested, requested)


def _as_made(job: Job) -> Requested:
    """Correct what was requested by the file, where another server or an untuned pipeline has made it, and warn of each change."""
    requested = requested_of(job)
    if (shape := (job.output or {}).get("shape")) is None:
        return requested
    video = VideoShape(**shape)
    if math.isclose(video.frame_rate, requested["fps"], rel_tol=FRAME_RATE_TOLERANCE):
        video = replace(video, frame_rate=requested["fps"])
    made: Requested = {
        **requested,
        "size": f"{video.width}x{video.height}",
        "num_frames": video.num_frames,
        "fps": video.frame_rate,
        "seconds": _length(video),
    }
    where = f"in {job.family}'s pipeline" if job.pipeline == "native" else f"on {job.family}'s server"
    changes = [
        f"{name}: {requested[name]} became {made[name]} {where}" for name in ("size", "num_frames", "fps") if made[name] != requested[name]
    ]
    return {**made, "warnings": [*requested["warnings"], *changes]}


def video_object(job: Job, *, queue_position: int | None, hold: Hold | None = None) -> Video:
    """Describe a job to its owner, with the `hold` on it. `queue_position` is shown only while the job is queued."""
    status = cast(Status, job.shown_status)
    progress = job.progress
    output = job.output or {}
    shown = _as_made(job)
    durations = _stage_durations(job)
    return {
        "id": job.id,
        "object": "video",
        "model": job.family,
        "pipeline": job.pipeline,
        "status": status,
        "progress": 100 if status == COMPLETED else progress.get("percent", 0),
        "created_at": int(job.created_at),
        "completed_at": whole_seconds(job.completed_at) if status == COMPLETED else None,
        "expires_at": whole_seconds(job.expires_at),
        **shown,
        "warnings": warnings_of(job),
        "error": cast("JobError | None", job.error),
        "remixed_from_video_id": job.remixed_from,
        "finished_from_video_id": job.finished_from,
        "extended_from_video_id": job.extended_from,
        "stream_broken": job.is_stream_broken,
        "priority": job.priority,
        "metadata": job.metadata,
        "queue_position": queue_position if status == QUEUED and not job.waiting_for else None,
        "queue_hold": hold,
        "current": _current_step(progress) if progress and status == IN_PROGRESS else None,
        "stages": cast("list[StageLine]", job.receipts),
        "cost": round(job.cost, 3),
        "media_type": output["files"]["video"][0] if output else None,
        "frames_sha256": output.get("frames_digest"),
        "findings": output.get("findings"),
        "quality": output.get("quality"),
        "num_outputs": int(status == COMPLETED),
        "stage_durations": durations,
        "inference_time_s": sum(durations.values()) if status == COMPLETED else None,
    }


def warnings_of(job: Job) -> list[str]:
    """Return the warnings of a job's request, its output and its steps."""
    reported = (receipt.get("warning") for receipt in job.receipts)
    of_steps = dict.fromkeys(warning for warning in reported if warning)
    return [*_as_made(job)["warnings"], *(job.output or {}).get("warnings", ()), *of_steps]


def _stage_durations(job: Job) -> dict[str, float]:
    seconds: dict[str, float] = {}
    for receipt in job.receipts:
        worked = receipt["run_seconds"] + receipt.get("host_seconds", 0.0)
        seconds[receipt["stage"]] = seconds.get(receipt["stage"], 0.0) + worked
    return seconds


def cancelled_as_failed(video: Video) -> Video:
    """Show a cancelled video as failed, for clients that know no other end but completion."""
    if video["status"] != "cancelled":
        return video
    error = JobError(code=CancelledError.code, message=f"video {video['id']} was cancelled")
    return {**video, "status": "failed", "error": error}


def _current_step(progress: Mapping[str, Any]) -> CurrentStep:
    return {
        "step": progress["step"],
        "stage": progress["stage"],
        "done": progress["done"],
        "total": progress["total"],
    }


def whole_seconds(moment: float | None) -> int | None:
    return None if moment is None else int(moment)
