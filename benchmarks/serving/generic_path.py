"""Compare the generic path with the bare call of the same pipeline; writes results/generic_path.json.

python -m benchmarks.serving.generic_path [--pairs 5] [--seconds 10] [--layers 2]

The pipeline is SkyReels' diffusion forcing with random weights, which runs in three stages. It gets as many steps as make the bare call
last `seconds`. Our side goes from the request's fields to the mp4 in one process, and the bare call ends with its frames.
"""

import hashlib
import math
import statistics
import tempfile
import time
from collections.abc import Callable
from functools import partial
from typing import Any

import torch
from diffusers.pipelines.skyreels_v2.pipeline_skyreels_v2_diffusion_forcing import SkyReelsV2DiffusionForcingPipeline

from aiprod_components.architectures import make_family
from aiprod_components.local import LocalStages, run_plan
from aiprod_components.pipelines import parse_request
from benchmarks.measuring import read_options, save
from testbed.models.tiny_diffusers import WAN_SHAPE, skyreels
from testbed.references.aligned import align_weights

WIDE = {"num_attention_heads": 4, "attention_head_dim": 64, "ffn_dim": 1024}
VIDEO = {"prompt": "a red ball", "height": 192, "width": 256, "num_frames": 17}
SEED = 7
MARGIN = 1.2  # so that no bare call is shorter than asked for


def main() -> None:
    options = read_options(__doc__, pairs=5, seconds=10.0, layers=2)
    torch.set_num_threads(1)
    with tempfile.TemporaryDirectory() as folder:
        skyreels(SkyReelsV2DiffusionForcingPipeline, shape={**WAN_SHAPE, **WIDE, "num_layers": options.layers}).save_pretrained(folder)
        family = make_family("untuned", weights=folder, precision="float32")
        stages = LocalStages(family, device=torch.device("cpu"))
        pipeline: Any = SkyReelsV2DiffusionForcingPipeline.from_pretrained(folder)
        pipeline.set_progress_bar_config(disable=True)
        align_weights(*pipeline.components.values())

        def generic(steps: int) -> Any:
            request = parse_request({**VIDEO, "seed": SEED, "num_inference_steps": steps}, family=family)
            return run_plan(request.plan(family), stages=stages)

        def bare(steps: int) -> Any:
            return pipeline(**VIDEO, generator=torch.Generator().manual_seed(SEED), num_inference_steps=steps, output_type="np").frames

        # These first calls also load the stages.
        is_equal = generic(1).frames_digest == hashlib.sha256((bare(1) * 255).round().astype("uint8").tobytes()).hexdigest()
        steps = 1
        while (seconds := _seconds_of(partial(bare, steps))) < MARGIN * options.seconds:
            steps = math.ceil(steps * MARGIN * options.seconds / seconds)
        pairs: list[dict[str, float]] = []
        for number in range(options.pairs):
            sides = [("generic", generic), ("bare", bare)][:: -1 if number % 2 else 1]  # each side goes first in turn
            pairs.append({name: _seconds_of(partial(work, steps)) for name, work in sides})
    ratio = statistics.median(pair["generic"] / pair["bare"] for pair in pairs)
    result = {"steps": steps, "frames_are_equal": is_equal, "seconds": pairs, "generic_to_bare": ratio}
    save("generic_path", result, packages=("torch", "diffusers"))


def _seconds_of(work: Callable[[], Any]) -> float:
    began = time.perf_counter()
    work()
    return time.perf_counter() - began


if __name__ == "__main__":
    main()
