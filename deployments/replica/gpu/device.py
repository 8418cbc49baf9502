"""Select the torch device of a replica's process, and apply the torch settings that must precede the device's first use."""

import os
import tempfile
from collections.abc import Sequence
from pathlib import Path

import ray
import torch

from aiprod_components.devices.detection import CPU, DEVICE_VARIABLE, expand_segments, usable_gpu
from aiprod_components.devices.vae_memory import MemoryBudget
from aiprod_components.errors import ConfigError
from aiprod_components.families.base import Family
from aiprod_components.local import best_device
from aiprod_components.stage_table import VAE_STAGES
from aiprod_components.stages import stages_on_ranks
from aiprod_components.stages.vae_memory import budget_in_group, budget_of_replica, total_memory
from deployments.machine import has_gpu
from deployments.replica.gpu.choice import VAE_MEMORY_VARIABLE, read_vae_memory, take_gpu
from deployments.replica.gpu.identity import current_gpu_uuid, visible_gpu_uuid
from deployments.telemetry.logs import logger

log = logger(__name__)

# The environment variables that name the folders in which PyTorch's compiler and Triton cache compiled code.
INDUCTOR_CACHE_VARIABLE = "TORCHINDUCTOR_CACHE_DIR"
TRITON_CACHE_VARIABLE = "TRITON_CACHE_DIR"


def granted_device() -> torch.device:
    """Return the device on which this Ray actor computes: its GPU, or the CPU if it has no GPU.

    Ray assigns the GPU, unless the actor's deployment lists the GPUs that its replicas must use (see `choice.py`).
    Call this function before anything initializes CUDA. Outside a Ray actor, it returns the best available device.
    Raises ConfigError if the GPU cannot be used, or if the process already uses another GPU.
    """
    if not ray.is_initialized() or ray.get_runtime_context().get_actor_id() is None:
        return best_device()
    gpus = [str(each) for each in ray.get_gpu_ids()]
    if (gpu := take_gpu()) is not None:  # the deployment lists its GPUs, which overrides Ray's choice
        gpus = [gpu]
    if not gpus and has_gpu():
        log.warning("this replica computes on the CPU: its node has a GPU, but its ray_actor_options have no num_gpus")
    # An actor to which Ray has assigned no GPU can see all GPUs. Hide them, or libraries would open CUDA contexts there.
    os.environ["CUDA_VISIBLE_DEVICES"] = ",".join(gpus)
    set_up_torch()
    if not gpus:
        return CPU
    try:
        device = usable_gpu()
    except ConfigError as error:
        on_cpu = f"To compute on the CPU, leave num_gpus out or set {DEVICE_VARIABLE}=cpu"
        raise ConfigError(f"this stage was given GPU {', '.join(gpus)}, but {error.message}. {on_cpu}") from error
    if device.type == "cuda":
        check_given_gpu()
    return device


def check_given_gpu() -> None:
    """Raise ConfigError if this process uses a different GPU than CUDA_VISIBLE_DEVICES names. Do nothing if either is unknown."""
    own = current_gpu_uuid()  # the GPU that this process uses, or None if unknown
    named = own and visible_gpu_uuid()  # the GPU that it should use; looked up only if `own` is known
    if named is None or named == own:
        return
    raise ConfigError(
        f"this stage was given GPU {os.environ.get('CUDA_VISIBLE_DEVICES')} ({named}), but computes on {own}: "
        "an import has started CUDA before the GPU was chosen; import libraries such as diffusers inside "
        "the functions of your own modules, and not in a worker's setup hook or sitecustomize"
    )


def granted_vae_memory(
    family: Family, stage: str, *, process: Sequence[tuple[Family, str]], device: torch.device, ranks: int = 1
) -> MemoryBudget | None:
    """Return the GPU memory budget for the VAE tiles of one of this process's stages, or None without a VAE or a GPU."""
    if device.type == "cpu" or stage not in VAE_STAGES:
        return None
    if (stated := read_vae_memory(os.environ.get(VAE_MEMORY_VARIABLE))) is not None:
        return stated
    if ranks > 1 and len(process) > 1 and stages_on_ranks(family, [stage]):
        return budget_in_group(process, memory=total_memory(device), ranks=ranks)
    share, gpus = _granted_gpus()
    return budget_of_replica(family, stage, process=process, memory=total_memory(device), share=share, gpus=gpus)


def granted_ram_fraction(device: torch.device) -> float:
    """Return the fraction of its machine's RAM that goes with this process's fraction of the GPUs."""
    if device.type == "cpu":
        return 1.0
    share, gpus = _granted_gpus()
    return share / gpus


def has_neighbours() -> bool:
    """Return whether other processes may use the GPU: Ray has given this one less than all of it, or was not asked."""
    if not ray.is_initialized() or ray.get_runtime_context().get_actor_id() is None:
        return True
    return ray.get_runtime_context().get_assigned_resources().get("GPU", 0) < 1  # a stage beside ranks has none


def _granted_gpus() -> tuple[float, float]:
    """Return how many GPUs this process has, and how many its machine."""
    if not ray.is_initialized() or (context := ray.get_runtime_context()).get_actor_id() is None:
        return 1.0, 1.0
    node = next(node for node in ray.nodes() if node["NodeID"] == context.get_node_id())
    return context.get_assigned_resources().get("GPU", 1.0), node["Resources"].get("GPU", 1.0)


def set_up_torch() -> None:
    """Set the variables of a replica that the operator has not set."""
    expand_segments()
    keep_compiled_code()


def keep_compiled_code() -> None:
    """Have PyTorch and Triton cache what they compile in the user's cache folder, unless the operator has named other folders."""
    folder = Path(os.environ.get("XDG_CACHE_HOME") or "~/.cache").expanduser().absolute() / "aiprod" / "compiled"
    # Importing PyTorch's compiler writes its default, a temporary folder, into the variable.
    named = os.environ.get(INDUCTOR_CACHE_VARIABLE)
    if named and not Path(named).match(f"{tempfile.gettempdir()}/torchinductor_*"):
        return
    if not os.access(next(each for each in (folder, *folder.parents) if os.access(each, os.F_OK)), os.W_OK):
        log.warning("compiled code is kept in a temporary folder, since %s cannot be written; set XDG_CACHE_HOME", folder)
        return
    os.environ[INDUCTOR_CACHE_VARIABLE] = str(folder / "inductor")
    os.environ.setdefault(TRITON_CACHE_VARIABLE, str(folder / "triton"))
