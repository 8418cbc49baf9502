"""Compare the network calls and seconds of all pipelines for the same video; writes results/pipelines.json.

python -m benchmarks.networks.pipelines [--repeats 5 --threads 2]
"""

import sys
from functools import partial
from typing import Any

import torch

from aiprod.training.miniature.dataset import FRAME_RATE, render_clips
from aiprod.training.miniature.objectives.audio import render_waveforms
from aiprod.training.miniature.quality.audio import SAMPLE_RATE, SECONDS
from aiprod.training.miniature.quality.examiner import NUM_FRAMES, SIZE, encode_png
from aiprod.training.miniature.world.scenes import Scene, SceneObject
from aiprod_components.architectures import make_family
from aiprod_components.families.base import Family
from aiprod_components.local import LocalStages, best_device, run_plan
from aiprod_components.media.output.encode import encode_audio, encode_mp4
from aiprod_components.pipelines import parse_request, pipelines_of
from aiprod_components.plan import Plan
from aiprod_components.tensors import Frames, Waveform
from aiprod_components.values import Footage, InputAudio, InputImage
from benchmarks.measuring import medians, read_options, save

SCENE = Scene((SceneObject("ball", "red", "big", "moves right", "slowly", (-0.2, 0.0)),), "navy")
PROMPT = "a big red ball moves right slowly on a navy background"
BASELINE = "ti2vid_two_stages"


def main() -> None:
    options = read_options(__doc__, repeats=5, threads=2)
    torch.set_num_threads(options.threads)
    family = make_family("miniature")
    stages = LocalStages(family, device=best_device())
    plans = plans_of(family)
    # In turns, since the machine's speed drifts.
    times = medians(*(partial(run_plan, plan, stages=stages) for plan in plans.values()), repeats=options.repeats)
    seconds = {name: median for name, (median, _) in zip(plans, times, strict=True)}
    table = [_row(name, plan, family=family, seconds=seconds) for name, plan in plans.items()]
    save("pipelines", {**vars(options), "baseline": BASELINE, "pipelines": table}, packages=("torch",))
    for row in table:
        sys.stdout.write(
            f"{row['pipeline']:24} {row['stage_1_calls']:3} + {row['stage_2_calls']} calls  {row['seconds']:.2f} s"
            f"  {row['of_baseline']:.2f} of {BASELINE}\n"
        )


def plans_of(family: Family) -> dict[str, Plan]:
    """Plan the same scene with every pipeline that makes a video, with the pictures, the video or the sound that it needs."""
    truth = render_clips([SCENE], num_frames=NUM_FRAMES, size=SIZE)
    images = [{"picture": InputImage(encode_png(truth[0, frame])), "frame": frame} for frame in (0, NUM_FRAMES - 1)]
    footage = Footage(encode_mp4(Frames(truth, FRAME_RATE)))
    audio = InputAudio(
        encode_audio(Waveform(render_waveforms([SCENE], seconds=SECONDS, rate=SAMPLE_RATE), SAMPLE_RATE), container="wav"), SECONDS
    )
    needed: dict[str, dict[str, Any]] = {
        "audio_to_video": {"sound": {"sound": audio}},
        "ic_lora": {"reference_video": {"footage": footage}},
        "retake": {"reference_video": {"footage": footage}, "from_seconds": 0.5, "to_seconds": 1.5},
        "optical_flow": {"reference_video": {"footage": footage}},
        "keyframe_interpolation": {"keyframes": images},
    }
    records = {
        name: {"pipeline": name, "prompt": PROMPT, "seed": 1, **needed.get(name, {})}
        for name in pipelines_of(family)
        if name != "text_to_audio"
    }
    return {name: parse_request(record, family=family).plan(family) for name, record in records.items()}


def _row(name: str, plan: Plan, *, family: Family, seconds: dict[str, float]) -> dict[str, Any]:
    calls = dict.fromkeys(("denoiser", "refiner"), 0)
    for step in plan.steps:
        if step.call.stage in calls:
            calls[step.call.stage] += step.call.work(family.grid).network_calls
    return {
        "pipeline": name,
        "stage_1_calls": calls["denoiser"],
        "stage_2_calls": calls["refiner"],
        "seconds": seconds[name],
        "of_baseline": seconds[name] / seconds[BASELINE],
    }


if __name__ == "__main__":
    main()
