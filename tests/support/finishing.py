"""What must hold of a draft, whatever its family."""

from pathlib import Path
from typing import Any

from aiprod_components.pipelines import PIPELINES
from testbed.servers.one_process import OneProcess, Replicas

WITH_DRAFTS = [name for name, request in PIPELINES.items() if "draft" in request.model_fields]


def computed(video: dict[str, Any]) -> set[str]:
    return {receipt["step"] for receipt in video["stages"] if not receipt["cache_hit"]}


def check_finishing(replicas: Replicas, folder: Path, body: dict[str, Any]) -> dict[str, Any]:
    """Check that a finished draft is the video made at once, in as many sampler steps, without the result cache. Return the draft."""
    server, counts = OneProcess(folder, replicas), [replicas.sampler_steps()]

    def counted(video: dict[str, Any]) -> dict[str, Any]:
        counts.append(replicas.sampler_steps() - sum(counts))
        server.empty_result_cache()
        return video

    at_once, draft = counted(server.make(body)), counted(server.make({**body, "draft": True}))
    finished = counted(server.finish(draft))
    assert finished["frames_sha256"] == at_once["frames_sha256"] != draft["frames_sha256"]
    assert (finished["warnings"], finished["size"], finished["num_frames"]) == (at_once["warnings"], at_once["size"], at_once["num_frames"])
    _, whole, begun, rest = counts
    assert begun + rest == whole and begun > 0
    assert computed(draft) & computed(finished) <= {"draft", "draft_high", "video"}, "all but the step that paused, and the file"
    return draft
