"""Measure what the miniature's skipped passes save and lose, beside fewer exact steps; writes results/skipped_passes.json.

python -m benchmarks.networks.skipped_passes [--count 6]

Each held-out prompt of the quality report is made by the default pipeline in each way, on one thread. `relative_seconds` is the process's
time for stage 1, and `psnr` compares the decoded video with the exact one, in dB.
"""

import json
import sys
import time
from collections import defaultdict
from dataclasses import replace
from statistics import fmean
from typing import Any

import torch

from aiprod.training.miniature.quality.examiner import Examiner, frames_psnr, held_out_caption, held_out_scenes
from aiprod_components.architectures import make_family
from aiprod_components.local import NoProgress
from aiprod_components.media.decode import decode_video
from aiprod_components.pipelines import parse_request
from aiprod_components.plan import Step
from benchmarks.measuring import read_options, save


def count_passes(examiner: Examiner, fields: dict[str, Any]) -> int:
    plan = parse_request({"prompt": "a ball", **fields}, family=examiner.family).plan(examiner.family)
    return sum(plan.work_of(step).network_calls for step in plan.steps if step.name == "draft")


def make(examiner: Examiner, record: dict[str, Any]) -> tuple[torch.Tensor, float]:
    """Return a video's frames, and the CPU seconds of its stage 1."""
    starts: dict[str, float] = {}

    def watch(step: Step) -> NoProgress:
        starts[step.name] = time.process_time()
        return NoProgress()

    video = examiner.make(record, watch=watch)
    return decode_video(video.data), starts["doubled"] - starts["draft"]


def compare(count: int) -> list[dict[str, Any]]:
    examiner = Examiner(replace(make_family("miniature"), tiny_decoder=None))
    examiner.stages["denoiser"]  # loads it
    ways: dict[str, dict[str, Any]] = {"exact": {}, "skipped": {"acceleration": "regular"}}
    ways["fewer steps"] = {"num_inference_steps": count_passes(examiner, ways["skipped"]) // 2}
    seconds, psnr = defaultdict[str, float](float), defaultdict[str, list[float]](list)
    for index, scene in enumerate(held_out_scenes(count)):
        record = {"prompt": held_out_caption(scene, index).text, "seed": index}
        frames: dict[str, torch.Tensor] = {}
        for name, fields in ways.items():
            frames[name], taken = make(examiner, record | fields)
            seconds[name] += taken
            psnr[name] += [frames_psnr(frames[name], frames["exact"])] if fields else []
    return [
        {
            "way": name,
            "passes": count_passes(examiner, fields),
            "relative_seconds": round(seconds[name] / seconds["exact"], 3),
            "psnr": {"clips": count, "mean": round(fmean(psnr[name]), 2), "lowest": round(min(psnr[name]), 2)} if fields else None,
        }
        for name, fields in ways.items()
    ]


def main() -> None:
    options = read_options(__doc__, count=6)
    torch.set_num_threads(1)
    rows = compare(options.count)
    sys.stdout.writelines(f"{json.dumps(row)}\n" for row in rows)
    save("skipped_passes", {"rows": rows}, packages=("torch",))


if __name__ == "__main__":
    main()
