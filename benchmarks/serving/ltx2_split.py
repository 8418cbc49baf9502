"""Measure the milliseconds that splitting LTX-2 into stages adds per stage and per hop; writes results/ltx2_split.json.

python -m benchmarks.serving.ltx2_split [--repeats 9]

Ratios would be meaningless with a tiny model, so the result is the added time. That depends on the size of the tensors between stages;
stages that only wait pass on tensors of LTX-2's real size.
"""

import asyncio
import os
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import torch
from ray import serve

from aiprod_components.local import LocalStages, run_plan
from aiprod_components.media.output.encode import encode_chunks
from aiprod_components.pipelines import parse_request
from aiprod_components.plan import Plan
from aiprod_components.stages import stages_of
from aiprod_components.tensors import Waveform
from benchmarks.measuring import medians, read_options, save, serve_running
from benchmarks.serving.waiting import APPLICATION, Leg, deploy, listen, make_plan
from deployments.config.defaults import API
from deployments.config.settings import FamilyArgs
from deployments.dispatcher.plan_runner import run_plan as run_on_serve
from deployments.graph import family as build_family
from deployments.head.stages import find_stages
from testbed.models.tiny_ltx2 import make_folder, make_lora
from testbed.references.ltx2_two_stages import Shown, TwoStages

REQUEST = {"prompt": "a fox runs over snow", "seed": 5, "num_frames": 17, "height": 64, "width": 128}
# In the distilled pipeline every step waits for the one before, so no hop is hidden behind other work.
REQUESTS = {
    "distilled": {**REQUEST, "pipeline": "distilled"},
    "ti2vid_two_stages": {**REQUEST, "pipeline": "ti2vid_two_stages", "negative_prompt": "blurry", "num_inference_steps": 4},
}
# Megabytes that the steps of a distilled video of 1280x704 and 121 frames pass on, with the real text encoder.
LEGS = (
    Leg("prompt", (), 13.0),
    Leg("draft", ("prompt",), 1.8),
    Leg("doubled", ("draft",), 7.2),
    Leg("refined", ("prompt", "doubled"), 7.2),
    Leg("sound", ("refined",), 1.9),
    Leg("video", ("refined", "sound"), 0.0),
)
WAIT_SECONDS = 0.05  # like a real stage, longer than sending the next call in advance
PAUSE_SECONDS = 0.1  # until cached results are written


def main() -> None:
    options = read_options(__doc__, repeats=9)
    torch.set_num_threads(1)  # as Ray does for a stage with one CPU
    with tempfile.TemporaryDirectory() as folder:
        weights = make_folder(Path(folder) / "2.3", "2.3")
        make_lora(Path(folder) / "loras/distilled.safetensors", weights)
        given = {"name": "ltx2", "weights": str(weights), "loras": f"{folder}/loras", "variant": "dev", "precision": "float32"}
        given |= {"reference": True}  # both sides compute the same, bit for bit
        args = FamilyArgs.model_validate(given)
        measured = _measure(args, repeats=options.repeats)
    save("ltx2_split", {"repeats": options.repeats, "threads": 1, **measured}, packages=("ray", "torch", "diffusers", "transformers"))
    for name, figures in measured["requests"].items():
        added = ", ".join(f"{key} {value:.2f}" for key, value in figures["added_milliseconds"].items())
        sys.stdout.write(f"{name}: {added}; frames are identical: {figures['frames_are_identical']}\n")
    sys.stdout.write(f"stages that wait: {measured['video']['added_milliseconds']}\n")


def _measure(args: FamilyArgs, *, repeats: int) -> dict[str, Any]:
    family: Any = args.make()
    stages = LocalStages(family, device=torch.device("cpu"))
    plans = {name: parse_request(request, family=family).plan(family) for name, request in REQUESTS.items()}
    wholes = {name: TwoStages(family, distilled=name == "distilled") for name in REQUESTS}
    os.environ.update({"RAY_worker_niceness": "0"})  # otherwise every other process has priority over the replicas
    with serve_running(cpus=16):
        waiting = _measure_waiting(repeats=repeats)
        serve.run(build_family(args), name=family.name, route_prefix=None)
        handles = find_stages(family.name, stages=stages_of(family))
        walk = partial(run_on_serve, handles=handles)
        requests = {name: _compare(plan, name, wholes[name], stages, walk, repeats=repeats) for name, plan in plans.items()}
        return {"requests": requests, "video": waiting}


def _compare(plan: Plan, name: str, whole: TwoStages, stages: LocalStages, walk: Callable[[Plan], Any], *, repeats: int) -> dict[str, Any]:
    """Make the same video with diffusers' pipelines, with the stages in this process, and with the stages on Serve, in turns."""
    (monolith, shown), (here, video), (on_serve, sealed) = medians(
        lambda: _encoded(whole.run(plan, REQUESTS[name]), plan),
        lambda: run_plan(plan, stages=stages),
        lambda: asyncio.run(walk(plan)),
        repeats=repeats,
    )
    steps = len(plan.steps)
    return {
        "steps": steps,
        "monolith_seconds": monolith,
        "in_process_seconds": here,
        "on_serve_seconds": on_serve,
        "stage_seconds_on_serve": {
            receipt["step"]: receipt["run_seconds"] + receipt.get("host_seconds", 0.0) for receipt in sealed.receipts
        },
        "added_milliseconds": {
            "per_stage_in_process": 1000 * (here - monolith) / steps,
            "per_hop_on_serve": 1000 * (on_serve - here) / steps,
            "in_all": 1000 * (on_serve - monolith),
        },
        "frames_are_identical": shown.frames_digest == video.frames_digest == sealed.open().frames_digest,
    }


def _encoded(shown: Shown, plan: Plan) -> Shown:
    """Also encode the mp4, since the decoder stage does that."""
    video: Any = plan.steps[-1].call
    shape = (1, video.video.num_frames, video.video.height, video.video.width, 3)
    pixels = torch.frombuffer(bytearray(shown.frames), dtype=torch.uint8).reshape(shape)
    encode_chunks([pixels], frame_rate=video.video.frame_rate, audio=Waveform(shown.sound, 48_000))
    return shown


def _measure_waiting(*, repeats: int) -> dict[str, Any]:
    """Measure what all calls of a distilled video take besides their stages, alone and as a job."""
    handles = deploy(LEGS)
    walk = partial(run_on_serve, handles=handles)
    with tempfile.TemporaryDirectory() as folder:
        jobs = listen(handles, artifacts=f"file://{folder}")
        plan = make_plan(LEGS, seconds=WAIT_SECONDS)
        (alone, _), (as_job, _) = medians(
            lambda: asyncio.run(walk(plan)), lambda: asyncio.run(walk(plan, order=jobs.next())), repeats=2 * repeats, pause=PAUSE_SECONDS
        )
        serve.delete(APPLICATION)  # which waits until its cached results are written
        serve.delete(API)
    waits = WAIT_SECONDS * len(LEGS)
    added = {"alone": 1000 * (alone - waits), "as_a_job": 1000 * (as_job - waits)}
    return {"megabytes_by_step": {leg.step: leg.megabytes for leg in LEGS}, "added_milliseconds": added}


if __name__ == "__main__":
    main()
