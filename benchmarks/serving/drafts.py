"""Compare the CPU seconds of a draft and of finishing it with those of the same video made at once; writes results/drafts.json.

python -m benchmarks.serving.drafts [--repeats 3 --pipelines ti2vid_two_stages,distilled]

The API, the database, the files and the replicas are the server's, in one process on one thread. The result cache is empty before each job.
"""

import os
import statistics
import sys
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import torch

from aiprod.training.miniature.dataset import FRAME_RATE, render_clips
from aiprod.training.miniature.objectives.audio import render_waveforms
from aiprod.training.miniature.quality.audio import SAMPLE_RATE, SECONDS
from aiprod.training.miniature.quality.examiner import NUM_FRAMES, SIZE, encode_png
from aiprod_client import Keyframe, VideoSettings
from aiprod_components.architectures import make_family
from aiprod_components.media.output.encode import encode_audio, encode_mp4
from aiprod_components.tensors import Frames, Waveform
from benchmarks.measuring import read_options, save, table
from benchmarks.networks.pipelines import PROMPT, SCENE
from testbed.servers.one_process import OneProcess, Replicas

Video = dict[str, Any]


def main() -> None:
    bodies = bodies_by_pipeline()
    options = read_options(__doc__, repeats=3, pipelines=",".join(bodies))
    torch.set_num_threads(1)
    with TemporaryDirectory() as folder:
        server = OneProcess(Path(folder), Replicas(make_family("miniature")))
        rows = [measure(server, bodies[name], repeats=options.repeats) for name in options.pipelines.split(",")]
    save("drafts", {"repeats": options.repeats, "pipelines": rows}, packages=("torch",))
    lines = [(f"`{row['pipeline']}`", f"{row['at_once_seconds']:.1f} s", f"{row['draft']:.2f}", f"{row['both']:.2f}") for row in rows]
    sys.stdout.write(table(("pipeline", "at once", "draft", "draft and finish"), lines))


def bodies_by_pipeline() -> dict[str, Video]:
    """Ask for the same scene at the default size and steps, with the pictures, the video or the sound that each pipeline needs."""
    truth = render_clips([SCENE], num_frames=NUM_FRAMES, size=SIZE)
    footage = encode_mp4(Frames(truth, FRAME_RATE))
    audio = encode_audio(Waveform(render_waveforms([SCENE], seconds=SECONDS, rate=SAMPLE_RATE), SAMPLE_RATE), container="wav")
    needed: dict[str, dict[str, Any]] = {
        "ti2vid_two_stages": {},
        "ti2vid_one_stage": {},
        "distilled": {},
        "ic_lora": {"reference_video": footage},
        "keyframe_interpolation": {"keyframes": tuple(Keyframe(encode_png(truth[0, frame]), frame) for frame in (0, NUM_FRAMES - 1))},
        "retake": {"reference_video": footage, "more": {"from_seconds": 0.5, "to_seconds": 1.5}},
        "audio_to_video": {"sound": audio},
    }
    return {name: VideoSettings(pipeline=name, seed=1, **settings).body(PROMPT) for name, settings in needed.items()}


def measure(server: OneProcess, body: Video, *, repeats: int) -> dict[str, Any]:
    """Return the medians of some rounds, after a short video has loaded the stages."""

    def timed(make: Callable[[Video], Video], asked: Video) -> tuple[float, Video]:
        server.empty_result_cache()
        began = sum(os.times()[:4])  # with child processes, which decode uploads
        video = make(asked)
        return sum(os.times()[:4]) - began, video

    def one_round() -> tuple[float, float, float]:
        (whole, expected), (begun, draft) = timed(server.make, body), timed(server.make, body | {"draft": True})
        rest, finished = timed(server.finish, draft)
        assert finished["frames_sha256"] == expected["frames_sha256"]
        return whole, begun / whole, (begun + rest) / whole

    server.make(body if body["pipeline"] in ("distilled", "ic_lora") else body | {"num_inference_steps": 1})
    medians = map(statistics.median, zip(*(one_round() for _ in range(repeats)), strict=True))
    return {"pipeline": body["pipeline"], **dict(zip(("at_once_seconds", "draft", "both"), medians, strict=True))}


if __name__ == "__main__":
    main()
