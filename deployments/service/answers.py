"""Make the JSON objects that clients get of jobs: OpenAI's Video object, extended."""

import json
import math
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from aiprod_components.pipelines.drafts import draft_shape
from aiprod_components.pipelines.mixins import Chunked, WithDraft
from aiprod_components.pipelines.video_request import VideoRequest
from aiprod_components.plan import Plan
from aiprod_components.values import VideoShape
from deployments.jobs.records import COMPLETED, FINISHED_FROM, IN_PROGRESS, QUEUED, Job, StepReceipt

# The headers of a video file that `POST /v1/videos/sync` returns.
FILE_HEADERS = {
    "x-aiprod-video-id": "The video's id.",
    "x-aiprod-seed": "Its seed.",
    "x-aiprod-pipeline": "Its pipeline.",
    "x-aiprod-frames-sha256": "SHA-256 of the decoded frames.",
    "x-aiprod-warnings": "The video's `warnings` as a JSON list in ASCII, long ones shortened. Absent without any.",
    "server-timing": "Milliseconds of each step, of waiting for replicas (`queue`), and in total.",
}
RATE_SLACK = 0.0005  # a file has 23.976 as 24000/1001
MOST_WARNINGS = 2000  # characters: proxies refuse an answer whose headers exceed some kilobytes


def describe_request(request: VideoRequest, plan: Plan, *, warnings: Sequence[str] = ()) -> dict[str, Any]:
    """The fields of the Video object that come from the request."""
    is_draft = isinstance(request, WithDraft) and request.draft
    video = draft_shape(plan) if is_draft else request.finished_video
    return {
        "prompt": request.prompts[-1] if isinstance(request, Chunked) and request.extends else request.prompt,
        "seconds": _length(video),
        "size": f"{video.width}x{video.height}" if request.has_pictures else None,
        "num_frames": video.num_frames,
        "fps": video.frame_rate,
        "seed": request.seed,
        "draft": is_draft,
        "warnings": list(warnings),
    }


def _length(video: VideoShape) -> str:
    return f"{video.seconds:.4f}".rstrip("0").rstrip(".")


def _as_made(job: Job) -> dict[str, Any]:
    """The fields that come from the request, corrected by the file where another server has made it. Each correction is a warning."""
    asked = job.shown
    if (shape := (job.output or {}).get("shape")) is None:
        return asked
    video = VideoShape(**shape)
    if math.isclose(video.frame_rate, asked["fps"], rel_tol=RATE_SLACK):
        video = replace(video, frame_rate=asked["fps"])
    made = {"size": f"{video.width}x{video.height}", "num_frames": video.num_frames, "fps": video.frame_rate}
    changes = [f"{name}: {asked[name]} became {value} on {job.family}'s server" for name, value in made.items() if value != asked[name]]
    return {**asked, **made, "seconds": _length(video), "warnings": [*asked.get("warnings", ()), *changes]}


def video_object(job: Job, *, position: int | None) -> dict[str, Any]:
    """Describe a job to its owner. `position`: its place in the queue."""
    status, progress, output, shown = job.shown_status, job.progress, job.output or {}, _as_made(job)
    current = {name: progress[name] for name in ("step", "stage", "done", "total")} if progress and status == IN_PROGRESS else None
    of_steps = dict.fromkeys(warning for receipt in job.receipts if (warning := receipt.get("warning")))
    return {
        "id": job.id,
        "object": "video",
        "model": job.family,
        "pipeline": job.pipeline,
        "status": status,
        "progress": 100 if status == COMPLETED else progress.get("percent", 0),
        "created_at": int(job.created_at),
        "completed_at": _seconds(job.completed_at) if status == COMPLETED else None,
        "expires_at": _seconds(job.expires_at),
        "draft": False,  # of jobs that were stored without
        FINISHED_FROM: None,
        **shown,
        "warnings": [*shown.get("warnings", ()), *output.get("warnings", ()), *of_steps],
        "error": job.error,
        "remixed_from_video_id": job.remixed_from,
        "priority": job.priority,
        "queue_position": position if status == QUEUED else None,
        "current": current,
        "stages": job.receipts,
        "cost": round(job.cost, 3),
        "media_type": output["files"]["video"][0] if output else None,
        "frames_sha256": output.get("frames_digest"),
        "findings": output.get("findings"),
        "quality": output.get("quality"),
    }


def page_object(videos: Sequence[Mapping[str, Any]], *, has_more: bool) -> dict[str, Any]:
    return {
        "object": "list",
        "data": list(videos),
        "first_id": videos[0]["id"] if videos else None,
        "last_id": videos[-1]["id"] if videos else None,
        "has_more": has_more,
    }


def video_headers(video: Mapping[str, Any], *, seconds: float) -> dict[str, str]:
    """Return the values of FILE_HEADERS."""
    warnings = {"x-aiprod-warnings": _as_header(video["warnings"])} if video["warnings"] else {}
    return {
        **warnings,
        "server-timing": _server_timing(video["stages"], seconds=seconds),
        "x-aiprod-video-id": video["id"],
        "x-aiprod-seed": str(video["seed"]),
        "x-aiprod-pipeline": video["pipeline"],
        "x-aiprod-frames-sha256": video["frames_sha256"],
    }


def _as_header(texts: Sequence[str]) -> str:
    """Return texts as JSON, whose escapes are ASCII; the longest are cut until it fits."""
    header, length = json.dumps(texts), MOST_WARNINGS
    while len(header) > MOST_WARNINGS and length:
        length //= 2
        header = json.dumps([text if len(text) <= length else f"{text[:length]}…" for text in texts])
    return header


def _server_timing(receipts: Sequence[StepReceipt], *, seconds: float) -> str:
    """A `server-timing` header in milliseconds: each step, the time that steps waited for a replica, and the whole request."""
    steps = [f'{receipt["step"]};dur={receipt["run_seconds"] * 1000:.1f};desc="{receipt["stage"]}"' for receipt in receipts]
    queue = sum(receipt["queued_seconds"] for receipt in receipts)
    return ", ".join([*steps, f"queue;dur={queue * 1000:.1f}", f"total;dur={seconds * 1000:.1f}"])


def _seconds(moment: float | None) -> int | None:
    return None if moment is None else int(moment)
