"""Compare the memory and the seconds of LTX-2's training steps on a GPU with the plan; writes results/ltx2_training.json.

python -m benchmarks.gpu.ltx2_training [--memory 24] [--steps 5]

The trainer's loop trains the default LoRA, with audio and at the default size, on a transformer of 2.3 with random weights of full size.
`--memory` keeps the weights as for a GPU with so many GB. Main memory must hold them in bfloat16 (38 GB); nothing is downloaded. The exit
code is 1 when a figure is more than 10 % off the plan. `--tiny` runs a tiny network on the CPU, as a trial.
"""

import argparse
import json
import sys
import time
from dataclasses import asdict, replace
from itertools import pairwise
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any

import torch
from safetensors.torch import save_file

from aiprod.training.data.cache import Example
from aiprod.training.data.check import Clip
from aiprod.training.data.rows import Row
from aiprod.training.engine.adapters import Adapters
from aiprod.training.finetune.flow import EMPTY_PROMPT, FlowLoss
from aiprod.training.finetune.planner import fit_memory, make_recipe
from aiprod.training.finetune.recipe import TuningRecipe
from aiprod.training.finetune.run import make_loop
from aiprod.training.hooks import hooks_of, layer_pattern
from aiprod_components.architectures.ltx2.family import ltx2_without_weights
from aiprod_components.architectures.ltx2.options import LTX2Options
from aiprod_components.families.training import Placement
from aiprod_components.values import VideoShape
from benchmarks.gpu.ltx2_step import MODEL_23, TINY, TINY_VIDEO, RandomLTX2, blank, card_of, family_of, prompt_of
from benchmarks.measuring import RESULTS, circumstances

TOLERANCE = 0.1
UNTIMED = 2  # steps: the first warms up, and the last writes a checkpoint


def main(arguments: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--memory", type=float, help="GB that the run may use (default: what is free)")
    parser.add_argument("--steps", type=int, default=5)
    parser.add_argument("--tiny", action="store_true")
    parser.add_argument("--out", type=Path, default=RESULTS / "ltx2_training.json")
    options = parser.parse_args(arguments)
    if not (options.tiny or torch.cuda.is_available()):
        sys.stderr.write("no CUDA device; run this on a GPU with 24 GB or more, or with --tiny as a trial\n")
        return 2
    device = torch.device("cpu" if options.tiny else "cuda")
    user_settings = {"data": "random", "layers": "both", "device": device.type, "memory": options.memory, "steps": options.steps + UNTIMED}
    recipe = make_recipe(user_settings | ({"size": asdict(TINY_VIDEO)} if options.tiny else {}), ltx2_without_weights("2.3", "dev"))
    family, video = family_of(LTX2Options(), blank(MODEL_23 | (TINY if options.tiny else {}))), VideoShape(**recipe.size.model_dump())
    recipe, needs = fit_memory(recipe, family, [Clip(Row("random", Path()), bucket=video, with_audio=True)])
    draw_in_main_memory(family.network, device)
    with TemporaryDirectory() as folder:
        stored = replace(family, options=LTX2Options(precision=recipe.stored_as or "bfloat16"))
        figures = {"seconds_a_step": compare(time_steps(recipe, stored, video, folder=Path(folder)), needs.seconds / recipe.steps)}
    if device.type == "cuda":
        figures["memory_gb"] = compare(torch.cuda.max_memory_allocated() / 1e9, needs.memory / 1e9)
    for name, figure in figures.items():
        sys.stdout.write(f"{name:15} {figure['measured']:.3g}, planned {figure['planned']:.3g}: {figure['off']:+.0%}\n")
    result = {**circumstances("torch", "diffusers"), "card": card_of(device), **figures, "recipe": recipe.model_dump(mode="json")}
    options.out.parent.mkdir(parents=True, exist_ok=True)
    options.out.write_text(json.dumps(result, indent=2) + "\n")
    return int(not options.tiny and any(abs(figure["off"]) > TOLERANCE for figure in figures.values()))


def compare(measured: float, planned: float) -> dict[str, float]:
    return {"measured": measured, "planned": planned, "off": measured / planned - 1}


def draw_in_main_memory(network: Any, device: torch.device) -> None:
    """Fill the network with random weights, where a run would load them. The device draws them faster, and may be too small for all."""
    network.to(torch.bfloat16).to_empty(device="cpu")
    torch.manual_seed(0)
    for weight in network.parameters():
        weight.copy_(torch.randn_like(weight, device=device) * weight.shape[-1] ** -0.5)


def time_steps(recipe: TuningRecipe, family: RandomLTX2, video: VideoShape, *, folder: Path) -> float:
    """Train on one clip of random latents, and return the median seconds of a step."""
    grid, device = family.grid, torch.device(recipe.device)
    save_file({"latents": torch.randn(1, *grid.shape_of(video))}, folder / "video")
    save_file({"latents": torch.randn(1, grid.audio_tokens_of(video), grid.channels)}, folder / "sound")
    prompt = prompt_of(family)
    save_file({part: getattr(prompt, part) for part in ("embeds", "audio_embeds", "mask")}, folder / "prompt")
    example = Example("random", EMPTY_PROMPT, video, folder / "video", audio=folder / "sound")
    network = hooks_of(family).network(family, Placement(device, recipe.checkpointing, recipe.offloaded))
    adapters = Adapters(network.module, modules=layer_pattern(recipe.layers, family), rank=recipe.rank).to(device)
    flow = FlowLoss(recipe, family, network, [example], {EMPTY_PROMPT: folder / "prompt"}, adapters)
    ends = list[float]()  # a step reads its loss last, and so waits for the GPU
    make_loop(recipe, flow, adapters, folder=folder).run(watch=lambda step, figures: ends.append(time.perf_counter()))
    return median(end - begin for begin, end in pairwise(ends[:-1]))


if __name__ == "__main__":
    sys.exit(main())
