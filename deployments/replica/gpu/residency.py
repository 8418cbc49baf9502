"""Decide which stages' weights stay in GPU memory, and offload the others to RAM when a call needs the space.

Before a call, as much memory is freed as the call is expected to need (`working_memory.py`). Unused LoRAs are
dropped first. Then weights are offloaded, beginning with the stage whose next call is furthest away (`eviction.py`).
Weights move in groups: a group has the weights that the same stages use (`weight_groups.py`).
Weights that the computing stage uses always stay, even if other stages share them.
"""

import gc
import math
import time
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import torch

from aiprod_components.devices.out_of_memory import is_out_of_memory
from aiprod_components.devices.vae_memory import MIN_BUDGET_BYTES, total_bytes
from aiprod_components.kernels.graphs import drop_graphs, pause_graphs, pooled_bytes
from aiprod_components.lora.placement import drop_loras, spare_lora_bytes
from aiprod_components.stages.activity import count_allocations
from aiprod_components.stages.shared_networks import SharedNetworks, Source
from deployments.replica.gpu.eviction import EvictionOrder
from deployments.replica.gpu.weight_groups import HostCopies, StageSet, Storages, count_bytes, find_weights, group_by_users
from deployments.replica.gpu.working_memory import SAFETY_FACTOR, WorkingMemory, WorkKey
from deployments.scheduling.policy import family_of
from deployments.telemetry.logs import logger

log = logger(__name__)

# If it is unknown how much GPU memory some work needs, this fraction of the GPU's memory is freed.
# On a large GPU, the amount is capped at the smallest memory budget that is useful to a VAE (MIN_BUDGET_BYTES).
UNKNOWN_NEED_FRACTION = 0.1
OFFLOAD_RAM_FRACTION = 0.8  # fraction of the process's RAM for offloaded weights; LoRAs, uploads and frames need the rest


@dataclass(eq=False)
class _OffloadedGroup:
    """Holds a group of weights that is offloaded to RAM."""

    users: StageSet  # the stages that use these weights
    storages: Storages  # the weights' storages on the GPU, which are empty now
    nbytes: int  # their size when loaded


class GPU:
    """Manages a device's memory for the stages on it. Use this class only in the replica's compute thread.

    A `stage_id` names a stage as FAMILY.STAGE.

    `has_neighbours` means that other processes use the device too.
    `ram_fraction` is the fraction of the machine's RAM that this process may plan for.
    `memory` is torch's module for the device, such as `torch.cuda`. It is None for a CPU or Apple's GPU, where
    nothing is measured or offloaded.
    `swaps` counts how often the GPU has changed from one family's weights to another family's.
    `moved_at` is when weights were last moved, and `moving_seconds` is the total time of all moves.
    `clock` is the function with which work is timed. On a GPU it gives the wall time, to be read after `synchronize`.
    On a CPU it gives the CPU time of all threads, which does not advance while other processes occupy the cores.
    """

    def __init__(self, device: torch.device, *, has_neighbours: bool = False, ram_fraction: float = 1.0) -> None:
        self._device = device
        self._has_neighbours = has_neighbours
        self.is_cpu = device.type == "cpu"
        self.clock: Callable[[], float] = time.process_time if self.is_cpu else time.perf_counter
        self._module: Any = torch.get_device_module(device)
        self.memory: Any = self._module if hasattr(self._module, "mem_get_info") else None
        self.order = EvictionOrder()  # predicts which stages compute next
        self.copies = HostCopies(OFFLOAD_RAM_FRACTION * ram_fraction * total_bytes())  # the copies of weights in RAM
        self._stages: dict[str, Callable[[], Any]] = {}  # by `stage_id`: a function that returns the stage object
        self._networks = SharedNetworks()  # lets stages share identical networks
        self._loading = ""  # the FAMILY.STAGE that is being loaded
        self._loaded_networks: list[object] = []  # the networks that the stage `_loading` has loaded so far
        self._resident: set[StageSet] = set()  # the groups of weights on the device, each named by the stages that use it
        self._offloaded: list[_OffloadedGroup] = []  # the groups that are offloaded
        self._working = WorkingMemory()
        self._family = ""  # the family whose weights were last moved back to the device
        self.swaps = 0
        self.moved_at = 0.0
        self.moving_seconds = 0.0

    def add(self, stage_id: str, stage: Callable[[], Any]) -> None:
        """Let the weights of a stage be moved. The function returns the stage as it is at the time."""
        self._stages[stage_id] = stage
        self._resident.add(StageSet([stage_id]))

    def load[T](self, stage_id: str, make: Callable[[], T]) -> T:
        """Load a stage that was added, by calling `make`.

        Identical networks are shared, and other weights are offloaded as needed.
        """
        self._loading = stage_id
        try:
            with self._networks.loading(self):
                return self.run(stage_id, make)
        finally:
            self._loaded_networks.clear()
            self._resident.add(StageSet([stage_id]))

    def expect(self, source: Source) -> None:
        """Free GPU memory for the next network of the stage that is loading, and for its warm-up."""
        if self._can_move and self._has_others(self._loading):
            self._free(SAFETY_FACTOR * source.resident_bytes() + self._spare_bytes(), stage_id=self._loading)

    def hold(self, network: object) -> None:
        """Keep a network on the device for the stage that is loading, also if loading runs out of memory and is repeated."""
        self._loaded_networks.append(network)
        if not self._offloaded:
            return
        storages = find_weights(network, self._device).storages
        self._offloaded = [part for group in self._offloaded for part in self._split(group, storages)]
        self._free_memory(WorkKey(self._loading))

    def _split(self, group: _OffloadedGroup, held: Storages) -> list[_OffloadedGroup]:
        """Divide a group into what the loading stage shares, and what can stay away."""
        parts = defaultdict[StageSet, Storages](dict)
        for storage, tensor in group.storages.items():
            users = group.users | {self._loading} if storage in held else group.users
            parts[users][storage] = tensor
        return [_OffloadedGroup(users, part, self.copies.count_away(part)) for users, part in parts.items()]

    @property
    def is_shared(self) -> bool:
        return len(self._stages) > 1

    @property
    def _can_move(self) -> bool:
        return self.memory is not None and self.is_shared

    def free_bytes(self) -> int:
        """Return what this process can still allocate."""
        cached = self.memory.memory_reserved() - self.memory.memory_allocated() - pooled_bytes()
        return self.memory.mem_get_info()[0] + cached

    def count_operations(self) -> int | None:
        """Return a number that grows while the device is given work; None where nothing counts that.

        Nearly every kernel allocates its result. Call this from any thread.
        """
        allocations = count_allocations(self.memory, self._device)
        return allocations + self.copies.bytes_out + self.copies.bytes_in if allocations else None

    def has_weights(self, stage_id: str) -> bool:
        """Return whether none of a stage's weights wait in RAM. Any thread may ask."""
        return not self._away_of(stage_id)

    def is_ready(self, stage_id: str) -> bool:
        """Return whether a stage can compute without any weights being moved."""
        if not self._can_move:
            return True
        if self._away_of(stage_id):
            return False
        return not self._has_others(stage_id) or self._working.latest(stage_id) <= self.free_bytes() + spare_lora_bytes()

    def run[T](self, stage_id: str, work: Callable[[], T], *, call: Any = None, is_step: bool = False) -> T:
        """Do a stage's work for a call, with its weights on the device and free memory beside them.

        Work that runs out of memory all the same is done again without the LoRAs of other calls and without CUDA graphs,
        and then without the weights of other stages.
        """
        stage = self._stages[stage_id]() if self._can_move and stage_id in self._stages else None
        try:
            return self._run_or_evict(WorkKey.of(stage_id, stage, call, is_step=is_step), work)
        finally:
            if self._has_neighbours and not self.is_cpu:  # which cannot ask it to free memory
                drop_loras(only_spare=True)

    def _run_or_evict[T](self, work_key: WorkKey, work: Callable[[], T]) -> T:
        try:
            return self._run_or_drop_loras(work_key, work)
        except Exception as error:
            if not (is_out_of_memory(error) and self._can_move and self._has_others(work_key.stage_id)):
                raise
        log.warning("stage %s ran out of memory; all other weights leave the device, and it tries again", work_key.stage_id)
        self.recover()  # outside of the `except`: until its end the error holds what the work had on the device
        self._free(math.inf, stage_id=work_key.stage_id)
        return self._run(work_key, work)

    def _run_or_drop_loras[T](self, work_key: WorkKey, work: Callable[[], T]) -> T:
        try:
            return self._run(work_key, work)
        except Exception as error:
            if not is_out_of_memory(error) or not (pause_graphs() | bool(drop_loras())):
                raise
        self.recover()
        return self._run(work_key, work)

    def _run[T](self, work_key: WorkKey, work: Callable[[], T]) -> T:
        if not self._can_move:
            return work()
        self.order.note(work_key.stage_id)
        self._free_memory(work_key)
        self.memory.reset_peak_memory_stats()
        before = self.memory.memory_allocated()
        made = work()
        # What the work leaves on the device, such as the weights that it loads, is allocated already.
        self._working.note(work_key, self.memory.max_memory_allocated() - max(before, self.memory.memory_allocated()))
        return made

    def _free_memory(self, work_key: WorkKey) -> None:
        """Bring a stage's weights to the device, with free memory for its work beside them."""
        stage_id = work_key.stage_id
        groups = self._away_of(stage_id)
        working = self._working.expect(work_key, spare=self._spare_bytes())
        self._free(sum(group.nbytes for group in groups) + working, stage_id=stage_id)
        if not groups:
            return
        began = time.monotonic()
        for group in groups:
            self.copies.move_in(group.storages)
            self._offloaded.remove(group)
            self._resident.add(group.users)
        log.info("stage %s is back on the device after %.1f s", stage_id, self._end_move(began))
        self.swaps += family_of(stage_id) != self._family
        self._family = family_of(stage_id)

    def _away_of(self, stage_id: str) -> list[_OffloadedGroup]:
        return [group for group in self._offloaded if stage_id in group.users]

    def _has_others(self, stage_id: str) -> bool:
        """Return whether the device may have weights that a stage does not use."""
        return any(stage_id not in users for users in self._resident)

    def _spare_bytes(self) -> float:
        return min(UNKNOWN_NEED_FRACTION * self.memory.mem_get_info()[1], MIN_BUDGET_BYTES)

    def _free(self, nbytes: float, *, stage_id: str) -> None:
        """Take what a stage does not use off the device, until this many bytes are free."""
        if nbytes <= self.free_bytes():
            return
        drop_loras(only_spare=True)
        if nbytes <= self.free_bytes() or not self._has_others(stage_id):
            return
        stages = {other: stage() for other, stage in self._stages.items()}
        stages[stage_id] = [stages.get(stage_id), *self._loaded_networks]
        weights = {other: find_weights(stage, self._device) for other, stage in stages.items()}
        for fuser in {fuser for each in weights.values() for fuser in each.fusers} - weights[stage_id].fusers:
            fuser.device_cache.drop()
            self.copies.forget(fuser.take_changed_weights())
            drop_graphs(fuser.model)
        groups = group_by_users(weights)
        self._resident = set(groups)
        sizes = {users: count_bytes(group) for users, group in groups.items() if stage_id not in users}
        if chosen := self.order.choose(sizes, bytes_to_free=nbytes - self.free_bytes()):
            self._move_out([_OffloadedGroup(users, groups[users], sizes[users]) for users in chosen], instead=stage_id)

    def _move_out(self, groups: list[_OffloadedGroup], *, instead: str) -> None:
        began = time.monotonic()
        self.synchronize()  # `offload: group` copies in a stream of its own
        for group in groups:
            self.copies.move_out(group.storages)
            self._offloaded.append(group)
            self._resident.remove(group.users)
        self.memory.empty_cache()
        stage_ids = ", ".join(sorted({stage_id for group in groups for stage_id in group.users}))
        size = sum(group.nbytes for group in groups) / 1e9
        log.info("stage %s made room for %s: %.1f GB to main memory in %.1f s", stage_ids, instead, size, self._end_move(began))

    def _end_move(self, began: float) -> float:
        self.moved_at = time.monotonic()
        self.moving_seconds += self.moved_at - began
        return self.moved_at - began

    def synchronize(self) -> None:
        """Wait for the work that has only been sent to the device."""
        self._module.synchronize()

    def rest(self) -> None:
        """Give other processes on the device the memory of LoRAs and CUDA graphs, and what the allocator has cached."""
        if self._has_neighbours and not self.is_cpu:
            drop_loras()
            drop_graphs()
            self._empty_cache()

    def recover(self) -> None:
        """Free all LoRAs and CUDA graphs, and what work has left behind that ran out of memory."""
        drop_loras()
        pause_graphs()
        gc.collect()
        self._empty_cache()

    def _empty_cache(self) -> None:
        if hasattr(self._module, "empty_cache"):  # a CPU has none
            self._module.empty_cache()
