"""Check that a Serve config fits this machine's GPU memory and RAM: refuse the start, or warn while it runs.

The check uses a rehearsal, a dry run of a video without weights. That takes up to half a minute for a large model, so the server's
start waits for the rehearsal only if the weights nearly fill a GPU. A "group" is a list of stages whose weights share one GPU.
"""

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict
from typing import Any

from aiprod.capacity.gpus import GPUKind, format_bytes
from aiprod.capacity.memory import host_memory
from aiprod.capacity.memory.placed_stages import (
    StagesOnOneGPU,
    certainly_colocated,
    colocated_on_ranks,
    describe_stages,
    find_placed_stages,
    likely_colocated,
    ram_of,
)
from aiprod.cli.serving import generated_config
from aiprod.cli.serving.rehearsal_process import REFUSALS, WARNINGS, start_rehearsal
from aiprod.cli.serving.server_setup import ServerError
from aiprod_components.families.base import Family
from aiprod_components.stage_table import SAMPLING_STAGES
from deployments.config.view import ServeConfig

# GPU memory beyond the weights that is enough for any model's smallest video. LTX-2's smallest video takes half of this.
MIN_WORKING_BYTES = 4e9


def check_memory(config: ServeConfig, families: Sequence[Family]) -> GPUKind | None:
    """Raise ServerError if it is certain that no video fits. Return this machine's largest GPU, or None if the config uses none.

    No video fits if one stage exceeds the largest GPU, if all processes together exceed a machine's only GPU, or if the offloaded
    weights exceed the RAM. Autoscaled stages are not counted. Raises UnsupportedOptionError for a precision that no GPU supports.
    """
    placed = find_placed_stages(config, families)
    gpus = generated_config.find_gpus() if placed else ()
    if not gpus:
        return None
    sampling_families = {each.family for each in placed if each.stage in SAMPLING_STAGES}
    for family in families:
        if family.name in sampling_families:
            generated_config.check_bfloat16(family, gpus)
    gpu = max(gpus, key=lambda gpu: gpu.memory_gb)
    # These groups share a GPU wherever Ray places the replicas. Only stages with `is_certain` are counted: those that
    # are not autoscaled and offload no weights.
    groups = certainly_colocated(placed, gpu_count=len(gpus))
    # Stages that share a multi-GPU process form a group too, because a rank's GPU holds their weights at once.
    multi_gpu_groups = [group for group in colocated_on_ranks(placed) if all(each.is_certain for each in group)]
    fullest = max([*groups, *multi_gpu_groups], key=lambda group: sum(each.weights for each in group), default=())
    if (size := sum(each.weights for each in fullest)) > gpu.memory_gb * 1e9:
        raise ServerError(
            f"{describe_stages(fullest)}: {size / 1e9:.0f} GB of weights do not fit on {gpu.name} with {gpu.memory_gb:.0f} GB; "
            "see `aiprod fit` for the options and the GPUs with which they do"
        )
    if (minimum := ram_of(placed, gpu).min_bytes) > host_memory.total_bytes():
        raise ServerError(_ram_shortage(f"at least {format_bytes(minimum)}", families))
    # Rehearse the groups that leave little memory for activations.
    tight_groups = [group for group in groups if _max_weights(group, families) + MIN_WORKING_BYTES > gpu.memory_gb * 1e9]
    if tight_groups:
        inputs = _rehearsal_inputs(config, tight_groups, gpu)
        with start_rehearsal(REFUSALS, inputs, is_urgent=True) as wait_for_findings:
            refusals = wait_for_findings()  # by family: the reasons why no video fits
        # The server starts if at least one family fits.
        if refusals and all(refusals.get(family.name) for family in families):
            raise ServerError("; ".join(dict.fromkeys(each for family in families for each in refusals[family.name])))
    return gpu


@contextmanager
def memory_warnings(config: ServeConfig, families: Sequence[Family], gpu: GPUKind, warn: Callable[[str], None]) -> Iterator[None]:
    """Rehearse each family's default video while the block runs, and call `warn` from a thread for each GPU that is too small."""
    placed = find_placed_stages(config, families)
    _, offloaded_bytes, loading_bytes = ram_of(placed, gpu)  # bytes of RAM: for offloaded weights, and more while loading
    if offloaded_bytes > host_memory.ram_for_weights():
        shortage = _ram_shortage(f"up to {format_bytes(offloaded_bytes)}", families)
        warn(f"warning: {shortage}")
    elif offloaded_bytes + loading_bytes > host_memory.ram_for_weights():
        warn(f"warning: {_ram_shortage_while_loading(offloaded_bytes + loading_bytes)}")
    with start_rehearsal(WARNINGS, _rehearsal_inputs(config, likely_colocated(placed), gpu), is_urgent=False) as findings:

        def tell() -> None:
            for warnings in findings().values():
                for warning in warnings:
                    warn(f"warning: {warning}")

        threading.Thread(target=tell, daemon=True).start()
        yield


def _ram_shortage(taken: str, families: Sequence[Family]) -> str:
    narrower = [
        f"set {saving} in the args of {family.name}, or "
        for family in families
        for saving in family.options.savings()
        if saving.option == "precision"
    ]
    total = format_bytes(host_memory.total_bytes())
    problem = f"weights that wait beside the GPU take {taken} of RAM, and this machine has {total}"
    return f"{problem}; {''.join(narrower)}use a machine with more of it or a larger GPU"


def _ram_shortage_while_loading(size: float) -> str:
    total = format_bytes(host_memory.total_bytes())
    problem = f"replicas and ranks that load together take up to {format_bytes(size)} of RAM, and this machine has {total}"
    return f"{problem}; if one is killed, start fewer, or use a machine with more of it (docs/tuning/starting.md)"


def _max_weights(group: StagesOnOneGPU, families: Sequence[Family]) -> float:
    """Add up the weights of a group, twice for the families that may keep them in float32."""
    wide = {family.name for family in families if family.options.dtype_name == "float32"}
    return sum(each.weights * (2 if each.family in wide else 1) for each in group)


def _rehearsal_inputs(config: ServeConfig, groups: Sequence[StagesOnOneGPU], gpu: GPUKind) -> dict[str, Any]:
    placed = [[asdict(each) for each in group] for group in groups]
    return {"families": list(config.served_args.values()), "groups": placed, "gpu": asdict(gpu)}
