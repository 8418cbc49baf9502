"""Describe a video in HTTP headers, for responses whose body is the video file."""

import json
from collections.abc import Sequence
from urllib.parse import quote

from deployments.service.documents.videos import StageLine, Video

# The headers that `POST /v1/videos/sync` sends with a video file, each with its description for the OpenAPI document.
# The last three are the headers that vLLM-Omni, another inference server, sends with a video.
FILE_HEADERS = {
    "x-aiprod-video-id": "The video's id.",
    "x-aiprod-seed": "The seed with which the video was made.",
    "x-aiprod-pipeline": "The pipeline that made the video.",
    "x-aiprod-frames-sha256": "The SHA-256 hash of the decoded frames.",
    "x-aiprod-warnings": "The video's `warnings` as a JSON list in ASCII. Long warnings are shortened. Absent if there are none.",
    "server-timing": "The milliseconds of each step's work, of the waits for replicas (`queue`), and of the whole request (`total`).",
    "x-model": "The model that made the video. vLLM-Omni sends this header and the next two under the same names.",
    "x-inference-time-s": "The seconds that the whole request took.",
    "x-stage-durations": "A JSON object with the seconds that each stage computed.",
}
MAX_WARNINGS_LENGTH = 2000  # max characters of the warnings header: proxies refuse a response whose headers exceed a few kilobytes


def video_headers(video: Video, *, seconds: float) -> dict[str, str]:
    """Return the headers of FILE_HEADERS for a video. `seconds` is how long the whole request took."""
    return {
        **warnings_header(video["warnings"]),
        "server-timing": _server_timing(video["stages"], seconds=seconds),
        "x-aiprod-video-id": video["id"],
        "x-aiprod-seed": str(video["seed"]),
        "x-aiprod-pipeline": video["pipeline"],
        "x-aiprod-frames-sha256": video["frames_sha256"] or "",
        "x-model": quote(video["model"]),
        "x-inference-time-s": f"{seconds:.3f}",
        "x-stage-durations": json.dumps(video["stage_durations"]),
    }


def warnings_header(warnings: Sequence[str]) -> dict[str, str]:
    """Return the header with a video's warnings, or no header if it has none."""
    return {"x-aiprod-warnings": _as_header(warnings)} if warnings else {}


def _as_header(texts: Sequence[str]) -> str:
    """Return the texts as an ASCII JSON list of at most MAX_WARNINGS_LENGTH characters. Long texts are truncated to fit."""
    header = json.dumps(texts)
    length = MAX_WARNINGS_LENGTH
    while len(header) > MAX_WARNINGS_LENGTH and length:
        length //= 2
        header = json.dumps([text if len(text) <= length else f"{text[:length]}…" for text in texts])
    return header


def _compute_seconds(receipt: StageLine) -> float:
    """Return the seconds that a step computed, in the GPU thread and on the host."""
    return receipt["run_seconds"] + receipt.get("host_seconds", 0.0)


def _server_timing(receipts: Sequence[StageLine], *, seconds: float) -> str:
    """Return a `server-timing` header in milliseconds: each step, the time that steps waited for a replica, and the whole request."""
    steps = [f'{receipt["step"]};dur={_compute_seconds(receipt) * 1000:.1f};desc="{receipt["stage"]}"' for receipt in receipts]
    queue = sum(receipt["queued_seconds"] for receipt in receipts)
    return ", ".join([*steps, f"queue;dur={queue * 1000:.1f}", f"total;dur={seconds * 1000:.1f}"])
