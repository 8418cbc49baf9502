"""Measure what each threshold of LTX-2's `cache` saves, and how far it moves the video; writes results/block_cache.json.

python -m benchmarks.gpu.block_cache --weights FOLDER [--thresholds 0.03,0.05,0.1,0.2] [--size 768x512] [--frames 121] [--steps 30]

The same draft is made without the cache and with each threshold. `psnr` compares the frames in dB (null: they are equal), and `sound_error`
is the relative distance of the audio latents. The weights must be trained: random ones say nothing about quality. One stage is loaded at
a time.
"""

import gc
import math
import sys
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, cast

import torch

from aiprod.cli.videos.inprocess import plan_request
from aiprod_client.settings import VideoSettings
from aiprod_components.architectures import make_family
from aiprod_components.architectures.ltx2.family import LTX2Family
from aiprod_components.local import NoProgress, best_device
from aiprod_components.plan import fill
from aiprod_components.stages import make_stage
from benchmarks.gpu.every_stage import PROMPT
from benchmarks.measuring import medians, read_options, save


def main() -> None:
    options = read_options(__doc__, weights="", thresholds="0.03,0.05,0.1,0.2", size="768x512", frames=121, steps=30, prompt=PROMPT)
    if not options.weights:
        sys.exit("name the folder of an LTX-2 checkpoint with --weights")
    family = cast(LTX2Family, make_family("ltx2", weights=options.weights))
    settings = VideoSettings(size=options.size, num_frames=options.frames, num_inference_steps=options.steps)
    rows = list(compare(family, options.prompt, settings, [float(each) for each in options.thresholds.split(",")]))
    sys.stdout.writelines(f"{row}\n" for row in rows)
    asked = {name: getattr(options, name) for name in ("prompt", "size", "frames", "steps")}
    gpu = torch.cuda.get_device_name() if torch.cuda.is_available() else None
    save("block_cache", {"family": family.title, "card": gpu, **asked, "rows": rows}, packages=("torch", "diffusers"))


def compare(family: LTX2Family, prompt: str, settings: VideoSettings, thresholds: Sequence[float]) -> Iterator[dict[str, Any]]:
    """Yield a row for the draft without the cache, then one for each threshold."""
    plan = plan_request(prompt, replace(settings, model="ltx2/ti2vid_one_stage", seed=0), family=family).plan
    calls = {step.name: step.call for step in plan.steps}
    call = fill(calls["draft"], {"prompt": _load("text_encoder", family).run(calls["prompt"], NoProgress())})
    exact = None
    for threshold in (0.0, *thresholds):
        cached = replace(family, options=replace(family.options, cache=threshold))
        ((seconds, draft),) = medians(partial(_load("denoiser", cached).run, call, NoProgress()), repeats=1)
        decode = fill(calls["video"], {"draft": draft, "sound": None})
        with torch.inference_mode():
            frames = torch.cat(list(_load("vae_decoder", family).frames(decode, NoProgress())), dim=1).float()
        exact_frames, exact_audio = exact = exact or (frames, draft.audio)
        error = (frames - exact_frames).square().mean().item()
        yield {
            "threshold": threshold,
            "seconds": seconds,
            "psnr": 10 * math.log10(255**2 / error) if error else None,
            "sound_error": ((draft.audio - exact_audio).norm() / exact_audio.norm()).item(),
        }


def _load(stage: str, family: LTX2Family) -> Any:
    gc.collect()  # the stage before it must leave the GPU first
    return make_stage(stage, family, device=best_device())


if __name__ == "__main__":
    main()
