"""Load and run all stages of a model family on one device, as a server does when its stages share a process.

If the GPU is too small for all of them, the weights of idle stages are offloaded to RAM.
"""

from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from contextlib import nullcontext
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import torch

from aiprod_components.devices.out_of_memory import is_out_of_memory
from aiprod_components.errors import ConfigError, DeviceMemoryError
from aiprod_components.families.base import Family
from aiprod_components.local import best_device
from aiprod_components.models.depth_model import load_depth_model
from aiprod_components.models.pose_model import load_pose_model
from aiprod_components.stage_table import VAE_STAGES
from aiprod_components.stages import make_stage, stages_of
from aiprod_components.stages.base import FinishingStage, Progress, Stage, UnfinishedResult, finish_in_this_thread
from aiprod_components.stages.gpu_check import check_gpu
from aiprod_components.stages.vae_memory import budget_of_replica, total_memory
from deployments.replica.execution.output_queue import OutputFinishers
from deployments.replica.gpu.out_of_memory import call_out_of_memory_error, load_out_of_memory_error
from deployments.replica.gpu.residency import GPU


def find_device(named: str | torch.device | None) -> torch.device:
    """Return the named device, or by default the best one. Raises ConfigError if it is not available."""
    if named is None:
        return best_device()
    available = ["cpu"]
    if (gpu := torch.accelerator.current_accelerator(check_available=True)) is not None:
        available.append(gpu.type)
        available += [f"{gpu.type}:{index}" for index in range(torch.accelerator.device_count())]
    if str(named) not in available:
        raise ConfigError(
            f"device {str(named)!r} is not available to torch {torch.__version__}; take {' or '.join(available)}",
            field="device",
        )
    return torch.device(named)


class DeviceStages:
    """Loads a family's stages on demand, and runs their calls for `run_plan`. Use it in one thread at a time."""

    def __init__(self, family: Family, *, device: torch.device) -> None:
        """Check the stages against the device, and load nothing yet. Raises ConfigError for a precision that the GPU lacks."""
        for name in stages_of(family):
            check_gpu(family, name, device)
        self.device = device
        self._family = family
        self._loaded: dict[str, Stage[Any, Any]] = {}
        self._gpu = GPU(device)  # moves the stages' weights between the GPU and RAM
        self._finishers = OutputFinishers()  # threads for a call's work on the host, such as encoding the mp4

    def __getitem__(self, name: str) -> Stage[Any, Any]:
        """Return a stand-in for the stage. Its `run` calls `self.run`, which loads the real stage if necessary."""
        return _NamedStage(self, name)

    def load(self, names: Iterable[str]) -> None:
        """Load the stages that are not loaded yet. Raises CheckpointError and DeviceMemoryError."""
        for name in names:
            if name not in self._loaded:
                get_stage = partial(self._loaded.get, name)  # returns None until the stage is loaded
                self._gpu.add(name, get_stage)
                make = partial(self._make, name)
                load_on_gpu = partial(self._gpu.load, name, make)
                # `_compute` calls `load_on_gpu`. If memory runs out, `load_out_of_memory_error` builds the error for the user.
                self._loaded[name] = self._compute(name, load_on_gpu, load_out_of_memory_error)

    def run(self, name: str, call: Any, progress: Progress) -> Any:
        """Run a call on the named stage, and return its result. Raises DeviceMemoryError."""
        self.load([name])
        work = partial(self._call_stage, name, call, progress)
        made = self._compute(name, partial(self._gpu.run, name, work, call=call), call_out_of_memory_error)
        return made.result() if isinstance(made, Future) else made

    def unload(self) -> None:
        """Drop all weights, and return their memory to the device."""
        self._loaded.clear()
        load_depth_model.cache_clear()
        load_pose_model.cache_clear()
        self._gpu = GPU(self.device)  # the old one holds the weights that are offloaded to RAM
        self._gpu.recover()

    def _call_stage(self, name: str, call: Any, progress: Progress) -> Any:
        """Return a stage's result, or a future of it if a host thread encodes the frames while the GPU decodes more."""
        stage = self._loaded[name]
        if self._gpu.is_cpu or not isinstance(stage, FinishingStage):
            return stage.run(call, progress)
        made = stage.compute(call, progress)
        is_streamed = isinstance(made, UnfinishedResult) and isinstance(made.pieces, Iterator)
        return self._finishers.hand_over(made) if is_streamed else finish_in_this_thread(made)

    def _make(self, name: str) -> Stage[Any, Any]:
        family = self._family
        if name in VAE_STAGES and self._gpu.memory is not None:
            process = [(family, stage) for stage in stages_of(family)]
            room = budget_of_replica(family, name, process=process, memory=total_memory(self.device))
            family = replace(family, vae_budget=room)
        return make_stage(name, family, device=self.device)

    def _compute(
        self,
        name: str,
        work: Callable[[], Any],
        explain: Callable[[Family, str], DeviceMemoryError],
    ) -> Any:
        # Triton's kernels and the counters of memory use the current GPU, not that of the tensors.
        with torch.cuda.device(self.device) if self.device.type == "cuda" else nullcontext():
            try:
                return work()
            except Exception as error:
                if not is_out_of_memory(error):
                    raise
            self._gpu.recover()  # outside of the `except`, whose error holds the work's tensors
        raise explain(self._family, name)


@dataclass(frozen=True)
class _NamedStage:
    stages: DeviceStages
    name: str

    def run(self, call: Any, progress: Progress) -> Any:
        return self.stages.run(self.name, call, progress)
