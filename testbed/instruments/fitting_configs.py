"""Compute what `aiprod serve` chooses for a model on each GPU size, and its memory."""

from dataclasses import replace
from functools import cache
from pathlib import Path

from aiprod.capacity.gpus import ALLOCATOR_OVERHEAD, GPUKind, find_gpu
from aiprod.capacity.layouts.costs import DATA_SHEET_SOURCE, Costs
from aiprod.capacity.layouts.rehearsed_costs import RehearsedRequest, work_of
from aiprod.capacity.layouts.variants import costs_of
from aiprod.capacity.memory.fit import memory_of
from aiprod.capacity.memory.placed_stages import find_placed_stages, ram_of
from aiprod.capacity.rehearsal.runner import Rehearsal, outlined
from aiprod.capacity.sample_requests import default_request
from aiprod.cli.serving.generated_config import make_config
from aiprod.cli.serving.server_setup import ServerError
from aiprod_components.architectures import make_family
from aiprod_components.families.base import Family
from aiprod_components.stages.vae_memory import budget_of_replica
from deployments.config.view import ServeConfig
from testbed.models.true_sizes import NAMED, NAMED_ECHO, NAMED_H3, NAMED_LTX2

GPUS = [find_gpu(f"{size}GB") for size in (24, 48, 80, 141)]
USUAL_GPUS = GPUS[:3]
MODELS = (*NAMED, *NAMED_LTX2, NAMED_H3, NAMED_ECHO)


@cache
def rehearse_default(folder: Path) -> tuple[Family, Rehearsal]:
    """Return the model in a folder that is named after it, and the rehearsal of its default video."""
    plain = make_family("ltx2" if folder.name in NAMED_LTX2 else "it", weights=str(folder))
    return plain, Rehearsal(plain, default_request(plain).plan(plain))


def default_costs(folder: Path) -> Costs:
    """Return the costs of that video on cards of 24 to 80 GB."""
    plain, rehearsal = rehearse_default(folder)
    args = {"name": plain.name, "weights": str(folder)}
    work = work_of(args, plain, [RehearsedRequest(default_request(plain), rehearsal)], USUAL_GPUS)
    return costs_of([work], source=DATA_SHEET_SOURCE)


def row_of(folder: Path) -> str:
    """Return the cells after a model's name."""
    plain, rehearsal = rehearse_default(folder)
    video = default_request(plain).video
    size = f"{video.width}x{video.height}" + f"x{video.num_frames}" * (video.num_frames > 1)
    costs = default_costs(folder)
    return " | ".join([size, *(_cell(plain, rehearsal, costs, gpu) for gpu in GPUS)])


def _cell(plain: Family, rehearsal: Rehearsal, costs: Costs, gpu: GPUKind) -> str:
    """Return the args that serve chooses, the gigabytes on the card with them, and those in main memory."""
    weights = str(plain.weights)
    config = ServeConfig(make_config(costs, [gpu]).config)
    (args,) = config.served_args.values()
    options = {name: value for name, value in args.items() if name not in ("name", "weights")}
    family = make_family(plain.name, weights=weights, **options)
    peak, rehearsed = 0.0, outlined(family)
    room = budget_of_replica(family, "vae_decoder", process=[(family, stage) for stage in rehearsal.stages], memory=gpu.memory_gb * 1e9)
    stages = rehearsal.stages | {"vae_decoder": rehearsal.needs_in(room, "vae_decoder")}
    for stage, each in sorted(stages.items(), key=lambda item: -item[1].peak_bytes):
        if each.peak_bytes > peak:  # options only save
            changed = each if rehearsed == outlined(plain) else rehearsal.needs_in(room, stage, rehearsed)
            peak = max(peak, memory_of(family, stage, changed)[0])
    if not gpu.fits(peak):
        raise ServerError(f"{weights} gets {options} on {gpu.name}, and needs {peak / 1e9:.1f} GB with them")
    left = replace(gpu, memory_gb=gpu.memory_gb - ALLOCATOR_OVERHEAD * max(each.working_bytes for each in stages.values()) / 1e9)
    beside = ram_of(find_placed_stages(config, [family]), left).staying_bytes
    said = [f"`{name}={str(value).lower()}`" for name, value in options.items()]
    return " ".join([*said, f"{peak / 1e9:.1f}", *([f"({beside / 1e9:.0f})"] if beside else [])])
