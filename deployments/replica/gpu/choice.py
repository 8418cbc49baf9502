"""Pin a replica to one of the GPUs that its deployment lists in an environment variable.

Ray treats all GPUs of a node as equal. A replica that asks for a fraction of a GPU gets the fullest GPU on which it
fits. So two decoders may end up on one GPU, and two denoisers on another.

To choose the GPUs itself, a deployment lists them. Each of its replicas takes one of these GPUs, by holding that GPU's
lock file until the replica exits. Such a replica does not ask Ray for `num_gpus`. So it can even share a GPU that Ray
has given entirely to a multi-GPU replica.
"""

import math
import os
import re
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from urllib.parse import quote

import ray
from filelock import BaseFileLock, FileLock, Timeout
from ray import serve

from aiprod_components.devices.vae_memory import MemoryBudget
from aiprod_components.errors import ConfigError
from aiprod_components.stage_table import STAGES

# Names of environment variables.
GPUS_VARIABLE = "AIPROD_CARDS"  # the deployment's GPUs, such as 0,1,2: indices into the node's CUDA_VISIBLE_DEVICES, if that is set
VAE_MEMORY_VARIABLE = "AIPROD_VAE_ROOM_GB"  # the GPU memory in GB that a VAE may use for its tiles
KEEP_VISIBLE_VARIABLE = (
    "RAY_EXPERIMENTAL_NOSET_CUDA_VISIBLE_DEVICES"  # without it, a replica sees only the GPUs that Ray has assigned to it
)

# How long a new replica waits for a free GPU. The replica that it replaces keeps its GPU until its calls are finished,
# which may take up to the stage's `drain_seconds`.
GPU_WAIT_SECONDS = 2 * max(stage.drain_seconds for stage in STAGES.values())


def take_gpu() -> str | None:
    """Take a GPU for this replica, and return its entry for CUDA_VISIBLE_DEVICES. Raises ConfigError.

    Returns None if the deployment lists no GPUs, so that Ray chooses.
    """
    return _taken_gpu()[0] if os.environ.get(GPUS_VARIABLE) else None


@cache
def _taken_gpu() -> tuple[str, BaseFileLock]:
    """Lock one of the deployment's GPUs, and return its CUDA name and the lock. `@cache` keeps the lock alive until the process exits."""
    context = ray.get_runtime_context()
    if context.get_placement_group_id() is not None:
        raise ConfigError(f"{GPUS_VARIABLE} does not go with placement_group_bundles; leave it out of the config")
    replica = serve.get_replica_context()
    deployment_name = quote(f"{replica.app_name}.{replica.deployment}", safe="")
    # Not in the temporary folder: if a cleaner removed a lock file, a second replica would take that GPU.
    folder = Path(context.get_temp_dir(), f"aiprod-cards-{context.get_node_id()}", deployment_name)
    return lock_gpu(named_gpus(), folder, timeout=GPU_WAIT_SECONDS)


def named_gpus() -> list[str]:
    """Return CUDA's names for the GPUs of this deployment. Raises ConfigError."""
    text = os.environ[GPUS_VARIABLE]
    if not re.fullmatch(r"\d+(,\d+)*", text, re.ASCII):
        raise ConfigError(f"{GPUS_VARIABLE} is {text!r}; write the numbers of GPUs, such as 0,1,2")
    if not os.environ.get(KEEP_VISIBLE_VARIABLE):
        raise ConfigError(f"{GPUS_VARIABLE} needs {KEEP_VISIBLE_VARIABLE}; set that to '1' beside it")
    numbers = [int(each) for each in text.split(",")]
    if not (visible := os.environ.get("CUDA_VISIBLE_DEVICES")):
        return [str(number) for number in numbers]
    names = visible.split(",")
    if max(numbers) >= len(names):
        problem = f"{GPUS_VARIABLE} is {text}, and CUDA_VISIBLE_DEVICES has {len(names)} GPUs"
        raise ConfigError(f"{problem}; make the config anew for this machine")
    return [names[number] for number in numbers]


def lock_gpu(gpus: Sequence[str], folder: Path, *, timeout: float) -> tuple[str, BaseFileLock]:
    """Return the first free GPU with its lock. Raises ConfigError if none becomes free in time."""
    folder.mkdir(parents=True, exist_ok=True)
    deadline = time.monotonic() + timeout
    while True:
        for gpu in gpus:
            lock = FileLock(folder / quote(gpu, safe=""), thread_local=False)
            with suppress(Timeout):
                lock.acquire(blocking=False)
                return gpu, lock
        if time.monotonic() >= deadline:
            problem = f"each of the {len(gpus)} GPUs in {GPUS_VARIABLE} has a replica of this deployment"
            raise ConfigError(f"{problem}; name more GPUs, or lower num_replicas")
        time.sleep(1)


def read_vae_memory(text: str | None) -> MemoryBudget | None:
    """Return the memory budget for a VAE's tiles, if the deployment states one. Raises ConfigError."""
    if not text:
        return None
    with suppress(ValueError):
        if 0 <= (size := float(text) * 1e9) < math.inf:
            return MemoryBudget(size, size)
    raise ConfigError(f"{VAE_MEMORY_VARIABLE} is {text!r}; write gigabytes, such as 7.5")
