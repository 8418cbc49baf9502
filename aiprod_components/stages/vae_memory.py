"""Compute the memory budget of a stage with a VAE, from its device's size and the other stages on that device.

The budget is the memory that the VAE may use in addition to the weights. It decides the size of the VAE's tiles.
"""

from collections.abc import Sequence

import torch

from aiprod_components.devices.vae_memory import MemoryBudget, budget_in_pool, budget_in_shared_process, nccl_buffer_bytes, total_bytes
from aiprod_components.families.base import Family
from aiprod_components.families.weight_sizes import added_fractions, resident_bytes
from aiprod_components.stage_table import SAMPLING_STAGES
from aiprod_components.stages import stages_of, stages_on_ranks

REHEARSAL_GPU_BYTES = 80e9  # bytes of GPU memory that a rehearsal on the meta device assumes, unless a GPU is named
# The budget on a CPU, as a fraction of RAM. The rest is for weights, other processes, and the temporary copies that convolutions make.
RAM_FRACTION = 0.25


def memory_budget_of(family: Family, device: torch.device) -> MemoryBudget:
    """Return the budget that the server has assigned to the family, or else a default for the device.

    The default for a GPU assumes that all of the family's stages share it. On the meta device, the VAE has a GPU to itself.
    """
    if family.vae_budget is not None:
        return family.vae_budget
    if device.type == "cpu":
        return MemoryBudget(RAM_FRACTION * total_bytes(), total_bytes())  # plan for a part of the RAM; the limit is all of it
    if device.type == "meta":
        return budget_on_own_gpu(family, REHEARSAL_GPU_BYTES)
    return budget_among_pools(family, "vae_decoder", memory=total_memory(device), share=1.0, neighbours=stages_of(family))


def total_memory(device: torch.device) -> float:
    """Return the size of a GPU's memory, or of RAM for a device without memory of its own."""
    if device.type == "mps":
        return float(torch.mps.recommended_max_memory())
    module = torch.get_device_module(device)
    return float(module.mem_get_info(device.index)[1]) if hasattr(module, "mem_get_info") else total_bytes()


def budget_on_own_gpu(family: Family, memory: float) -> MemoryBudget:
    """Return the budget of the family's VAE on a GPU of its own."""
    return budget_in_pool(memory, weights=resident_bytes(family, "vae_decoder"))


def budget_among_pools(family: Family, stage: str, *, memory: float, share: float, neighbours: Sequence[str]) -> MemoryBudget:
    """Return the budget of a stage that has the fraction `share` of a GPU with `memory` bytes.

    `neighbours` names the family's stages that may be on the same GPU. If the GPU cannot hold the weights of all these
    stages, the largest of them are assumed to be on other GPUs.
    """
    other_sizes = (resident_bytes(family, other) for other in neighbours if other != stage)
    sizes = sorted(size for size in other_sizes if size)
    own = resident_bytes(family, stage)
    while sizes and own + sum(sizes) > memory:
        sizes.pop()
    processes = 1 + len(sizes) if share < 1 else 1
    return budget_in_pool(memory, weights=own + sum(sizes), fraction=share, processes=processes)


def budget_in_group(process: Sequence[tuple[Family, str]], *, memory: float, ranks: int) -> MemoryBudget:
    """Return the budget of a VAE decoder that shares `ranks` GPUs with the sampling stages of its `process`.

    The weights of the stages that run on all ranks are counted as fixed, since only rank 0 offloads weights.
    """
    on_ranks = [(family, stage) for family, stage in process if stages_on_ranks(family, [stage])]
    return budget_in_shared_process(memory - nccl_buffer_bytes(ranks), weights=_weights_of(process), own=_weights_of(on_ranks))


def _weights_of(process: Sequence[tuple[Family, str]]) -> float:
    return sum(added * resident_bytes(*each) for each, added in zip(process, added_fractions(process), strict=True))


def budget_of_replica(
    family: Family, stage: str, *, process: Sequence[tuple[Family, str]], memory: float, share: float = 1.0, gpus: float = 1.0
) -> MemoryBudget:
    """Return the budget of one stage of a `process`, which has the fraction `share` of a GPU with `memory` bytes.

    Ray does not say who has the rest of that GPU, so the family's other stages are assumed to have it. If the machine
    has several `gpus`, the sampling stages are assumed to have their own.
    """
    if len(process) > 1 or share >= 1:
        return budget_in_shared_process(min(share, 1) * memory, weights=_weights_of(process), own=resident_bytes(family, stage))
    neighbours = [other for other in stages_of(family) if gpus <= 1 or other not in SAMPLING_STAGES]
    return budget_among_pools(family, stage, memory=memory, share=share, neighbours=neighbours)
