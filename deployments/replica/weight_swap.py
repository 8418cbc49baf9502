"""Replace a stage's weights between two calls, and roll back to the old ones if loading fails."""

import gc
import traceback
from dataclasses import replace
from typing import Any

import torch

from aiprod_components.devices.vae_memory import MemoryBudget
from aiprod_components.errors import CheckpointError, ConfigError, FileChangingError
from aiprod_components.families.base import Family
from aiprod_components.families.stage_weights import fetch_stage_weights, with_weights
from aiprod_components.stages import make_stage
from aiprod_components.stages.base import SharedStage
from aiprod_components.stages.distributed.rank_group import Ranks
from aiprod_components.stages.gpu_check import check_gpu
from aiprod_components.warm_up import warm_up


class SwappableStage:
    """Holds a stage whose weights can be replaced.

    `name` is the stage's name, such as "denoiser". `ranks` are the processes of a multi-GPU replica.
    `vae_budget` is the GPU memory that a VAE may use for its tiles.
    """

    def __init__(
        self, family: Family, name: str, *, device: torch.device, ranks: Ranks | None, vae_budget: MemoryBudget | None = None
    ) -> None:
        self.family = family
        self.name = name
        self.stage_id = f"{family.name}.{name}"  # unique across families
        self._device = device
        self._ranks = ranks
        self._vae_budget = vae_budget
        self._served = family  # the family as it was loaded; unlike `self.family`, it has the replacement weights
        self.weights: str | None = None  # the folder of the replacement weights, or None for the family's own
        self.stage: Any = None  # the loaded stage, or None before `load`
        self._failure: str | None = None
        self._shared: SharedStage | None = None  # the same object as `stage`, if it is a stage that can span several ranks

    @property
    def failure(self) -> str | None:
        """Why the stage can no longer serve, or None."""
        shared = self._shared
        return self._failure or (None if shared is None else shared.failure)

    @property
    def fingerprint(self) -> str:
        return self._served.fingerprint

    def prepare(self, weights: str | None) -> Family:
        """Check a folder of weights, and return a copy of the family in which this stage uses those weights.

        With None, the stage uses the family's own weights. Any thread may call this. Raises CheckpointError.
        """
        family = self.family
        if family.seen_files.find_changed():  # the family's files have changed on disk
            family = replace(family)  # a fresh copy, without the cached fingerprint
            if self.stage is None:
                self.family = family
        if weights is not None:
            family = with_weights(family, self.name, fetch_stage_weights(family, self.name, weights))
        _ = family.seen_files  # record the files' state before they are hashed or loaded, to detect later changes
        return family

    def load(self, family: Family, weights: str | None) -> None:
        """Load the family that `prepare` returned. Call it in the compute thread.

        If it raises, either the old stage serves again, or `failure` is set.
        """
        if self.stage is None or self._has_memory_for_both():
            self._install_stage(self._build_stage(family))
        else:
            self._unload_then_load(family)
        self._served = family
        self.weights = weights

    def _install_stage(self, stage: Any) -> None:
        self.stage = stage
        self._shared = stage if isinstance(stage, SharedStage) else None  # asked once: `failure` is read at every step

    def _has_memory_for_both(self) -> bool:
        """Whether the new stage fits beside the old one. Processes that share a network can share only one."""
        if isinstance(self.stage, SharedStage) and self._ranks is not None:
            return False
        memory: Any = torch.get_device_module(self._device)
        return not hasattr(memory, "mem_get_info") or memory.mem_get_info()[0] > memory.memory_allocated()

    def _unload_then_load(self, family: Family) -> None:
        """Drop the old stage before the new one is made."""
        self._drop()
        try:
            self._install_stage(self._build_stage(family))
        except Exception as error:
            traceback.clear_frames(error.__traceback__)  # which hold the half that was loaded
            self._load_old_again()
            raise

    def _load_old_again(self) -> None:
        try:
            self._drop()
            self._install_stage(self._build_stage(self._served))
        except Exception:
            self._failure = "its new weights could not be loaded, nor the old ones again"
            raise

    def _drop(self) -> None:
        self._shared = None
        self.close()
        self.stage = None
        gc.collect()
        if hasattr(memory := torch.get_device_module(self._device), "empty_cache"):
            memory.empty_cache()

    def _build_stage(self, family: Family) -> Any:
        check_gpu(family, self.name, self._device)
        placed = family if self._vae_budget is None else replace(family, vae_budget=self._vae_budget)
        try:
            stage = make_stage(self.name, placed, device=self._device, ranks=self._ranks)
        except CheckpointError, ConfigError:
            family.seen_files.check()  # a change explains the error, and passes
            raise
        try:
            _ = family.fingerprint
            family.seen_files.check()  # or results would be stored under the fingerprint of other weights
            warm_up(family, self.name, stage, device=self._device)
        except ConfigError, FileChangingError:
            if isinstance(stage, SharedStage):
                stage.close()
            raise
        return stage

    def close(self) -> None:
        """End the other processes that share the stage."""
        if isinstance(self.stage, SharedStage):
            self.stage.close()
