"""Estimate a fine-tuning run's GPU memory and time, before any weights are loaded.

Memory is computed from the tensor shapes in the headers of the weight files. Time is computed from the run's FLOPs and
a short benchmark of the device.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from math import ceil, prod
from statistics import fmean
from timeit import repeat

import torch

from aiprod.training.data.check import Clip
from aiprod.training.finetune.recipe import TuningRecipe, experts_of
from aiprod.training.hooks import hooks_of, layer_pattern
from aiprod_components.families.base import Family

STORED_BYTES = {"float8": 1, "bfloat16": 2, "float32": 4}  # bytes per frozen weight, by the dtype that it is stored in
FLOAT32_BYTES = 4  # bytes per float32 value
TRAINED_BYTES = FLOAT32_BYTES * 5  # per trained parameter: weight, gradient, two optimizer moments and EMA
SECONDS_PER_DAY = 86_400
# The cost of a training step, in forward passes: one forward pass, and a backward pass that costs as much as two.
# Gradient checkpointing adds one more.
FORWARD_PASSES_PER_STEP = 3
ASSUMED_GPU = "an H100"  # the estimate is for this GPU if the run asks for CUDA and this machine has none
ASSUMED_GPU_FLOPS = {"bfloat16": 989e12, "float32": 67e12}  # that GPU's FLOP/s, from its data sheet
FLOPS_UTILIZATION = 0.4  # fraction of the peak FLOP/s that a training step reaches


@dataclass(frozen=True)
class Estimate:
    """Holds the estimated needs of a run."""

    memory: float  # bytes on the device
    seconds: float  # training time, without making samples
    device_name: str  # the device that the time is for


def estimate_run(recipe: TuningRecipe, family: Family, clips: Sequence[Clip], *, workers: int = 1) -> Estimate:
    """Estimate the memory and time of one worker, in a run that `workers` processes share.

    Both figures are rough: they say whether the run fits, and whether it takes minutes or days.
    """
    # The shape of each weight that training can change, by the weight's name.
    shapes = family.changeable_shapes("denoiser")
    lora_layers = re.compile(layer_pattern(recipe.layers, family))
    weight_count = sum(map(prod, shapes.values()))
    # A LoRA adds rank x (inputs + outputs) parameters to each chosen layer.
    lora_parameters = sum(recipe.rank * (shape[0] + prod(shape[1:])) for name, shape in shapes.items() if lora_layers.search(name))
    # The transformer's blocks and its hidden width are inferred from the names and shapes of its weights.
    block_matches = (re.match(r"(\w*blocks\.\d+)\.", name) for name in shapes)
    blocks = {match[1] for match in block_matches if match}
    # The output projection of self-attention has one row for each hidden channel.
    width = max(shape[0] for name, shape in shapes.items() if re.search(r"attn1\.to_out\.0|attention\.out", name))
    weights_per_block = sum(prod(shape) for name, shape in shapes.items() if re.match(r"\w*blocks\.\d+\.", name)) / max(len(blocks), 1)
    batch_per_worker = ceil(recipe.batch / workers)
    # A clip without a bucket (the size at which it is trained) is left out of the run.
    tokens_per_clip = [_tokens_of(clip, recipe, family) for clip in clips if clip.bucket is not None]
    value_bytes = 2 if recipe.precision == "bfloat16" else 4  # bytes per value during computation
    stored_bytes = STORED_BYTES[recipe.stored_as or family.options.dtype_name]
    weight_bytes = stored_bytes * weight_count
    shards = workers if recipe.sharded else 1
    if recipe.offloads_weights:
        # The GPU holds only the weights outside the blocks, and the one block that is computing.
        weight_bytes = value_bytes * (weight_count - (len(blocks) - 1) * weights_per_block)
    elif recipe.sharded:
        # The GPU holds this worker's shard, and the whole block that is computing.
        weight_bytes = stored_bytes * (weight_count / workers + weights_per_block)
    trained_parameters = weight_count / shards if recipe.kind == "full" else lora_parameters
    passes = FORWARD_PASSES_PER_STEP + recipe.checkpointing - (0 if recipe.kind == "full" else 1)  # frozen weights need no gradient
    passes += recipe.preservation.share  # preserved prompts take one more pass, without the LoRA
    # For each token, the first term counts the linear layers, and the second counts attention.
    flops_per_pass = fmean(count * (2 * weight_count + 4 * count * width * len(blocks)) for count in tokens_per_clip)
    total_flops = flops_per_pass * passes * batch_per_worker * recipe.steps * recipe.accumulation * len(experts_of(recipe, family))
    activation_bytes = (
        _activation_bytes(recipe, family, blocks=len(blocks), value_bytes=value_bytes) * width * batch_per_worker * max(tokens_per_clip)
    )
    memory = weight_bytes + _trained_bytes(recipe, workers=workers) * trained_parameters + activation_bytes
    if recipe.device.startswith("cuda") and not torch.cuda.is_available():  # the run is planned here for another machine
        return Estimate(memory, total_flops / (FLOPS_UTILIZATION * ASSUMED_GPU_FLOPS[recipe.precision]), ASSUMED_GPU)
    return Estimate(memory, total_flops / measured_speed(recipe.device, recipe.precision), recipe.device)


def _trained_bytes(recipe: TuningRecipe, *, workers: int) -> int:
    """Return the bytes on the device for each trained parameter."""
    is_exchanged = workers > 1 and not (recipe.sharded and recipe.kind == "full")
    if recipe.offloads_optimizer:  # itself, and with DDP its gradient and that one's bucket
        return FLOAT32_BYTES * (3 if is_exchanged else 1)
    return TRAINED_BYTES + FLOAT32_BYTES * is_exchanged


def _activation_bytes(recipe: TuningRecipe, family: Family, *, blocks: int, value_bytes: int) -> float:
    """Return the bytes that wait for the backward pass, for each token and unit of width."""
    hooks = hooks_of(family)
    if hooks.activations is not None:
        return hooks.activations(family, recipe.precision, recipe.kind == "full", recipe.checkpointing)
    per_block = hooks.saved_activations(family)
    return value_bytes * (per_block + blocks if recipe.checkpointing else per_block * blocks)


def format_duration(seconds: float) -> str:
    """Write a time in the unit that suits it."""
    if seconds < 90:
        return f"{max(seconds, 1):.0f} s"
    if seconds < 5400:
        return f"{seconds / 60:.0f} min"
    return f"{seconds / 3600:.1f} h" if seconds < 3 * SECONDS_PER_DAY else f"{seconds / SECONDS_PER_DAY:.1f} days"


def _tokens_of(clip: Clip, recipe: TuningRecipe, family: Family) -> int:
    """Count the tokens of a clip's video, reference and audio."""
    assert clip.bucket is not None
    video = ceil(family.grid.tokens_of(clip.bucket) / hooks_of(family).patch(family))
    reference = 0 if recipe.reference is None else video // recipe.reference.downscale**2
    return video + reference + (family.grid.audio_tokens_of(clip.bucket) if clip.with_audio else 0)


@cache
def measured_speed(name: str, precision: str) -> float:
    """Measure the FLOP/s that training reaches on a device of this machine."""
    device = torch.device(name)
    side = 4096 if name.startswith("cuda") else 768
    one, other = torch.ones(2, side, side, device=device, dtype=getattr(torch, precision))

    def multiply() -> None:
        (one @ other)[0, 0].item()

    return FLOPS_UTILIZATION * 2 * side**3 / min(repeat(multiply, number=1, repeat=4))


def free_memory(device: str) -> float | None:
    """Return the bytes that are free on a GPU (None: it is of another machine, or no GPU; there the system swaps before it refuses)."""
    return float(torch.cuda.mem_get_info(device)[0]) if device.startswith("cuda") and torch.cuda.is_available() else None
