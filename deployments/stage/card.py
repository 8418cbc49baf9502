"""the stages of one process and its device -> room for the stage that computes: idle stages' weights wait in main memory

Weights are moved by their storages, as FSDP does it: the bytes are copied and the storage is emptied. So every tensor stays the object that
it was, for tied weights, views, hooks and compiled code. `Module.to` would also write out weights that only look large (`expand`).
"""

import gc
import time
from collections import defaultdict
from collections.abc import Callable
from types import FunctionType, ModuleType
from typing import Any, TypeVar

import torch
from torch import Tensor, UntypedStorage, nn

from aiprod_components.models.lora_fuser import LoraFuser
from deployments.stage.out_of_memory import is_out_of_memory
from deployments.telemetry.logs import logger

log = logger(__name__)

MARGIN = 1.1  # for the gaps between the allocator's blocks
OWNERS = (nn.Module, LoraFuser)  # their tensors belong to one stage; others may come from a cache that all stages use

T = TypeVar("T")


class Card:
    """A device and the stages on it, each named FAMILY.STAGE. Use it in the thread that computes.

    `has_neighbours`: other processes use the device too. `memory` is torch's module for the device, or None where the device has no memory
    of its own (a CPU, Apple's GPU): there nothing is measured or moved. `swaps` counts how often weights came back for another model
    than the time before. `clock` tells what work costs on the device. On a CPU it is the CPU time of all threads, which stands still while
    other processes have the cores. On a GPU it is the time that passes until `synchronize` returns.
    """

    def __init__(self, device: torch.device, *, has_neighbours: bool = False) -> None:
        self._device, self._has_neighbours = device, has_neighbours
        self.is_cpu = device.type == "cpu"
        self.clock: Callable[[], float] = time.process_time if self.is_cpu else time.perf_counter
        self._module: Any = torch.get_device_module(device)
        self.memory: Any = self._module if hasattr(self._module, "mem_get_info") else None
        self._stages: dict[str, Callable[[], Any]] = {}  # the one that computed last is the last
        self._away = defaultdict[str, list[tuple[UntypedStorage, UntypedStorage]]](list)  # emptied storages, and their bytes
        self._working = defaultdict[str, dict[bool, int]](dict)  # bytes beside the weights, in the last step and the last other work
        self._family = ""  # whose weights came back last
        self._copies = 0  # of storages, to and from main memory
        self.swaps, self.moved_at, self.moving_seconds = 0, 0.0, 0.0

    def add(self, place: str, stage: Callable[[], Any]) -> None:
        """Let the weights of a stage be moved. The function returns the stage as it is at the time."""
        self._stages[place] = stage

    @property
    def is_shared(self) -> bool:
        return len(self._stages) > 1

    @property
    def _can_move(self) -> bool:
        return self.memory is not None and self.is_shared

    def free_bytes(self) -> int:
        """Return what this process can still allocate."""
        return self.memory.mem_get_info()[0] + self.memory.memory_reserved() - self.memory.memory_allocated()

    def count_operations(self) -> int | None:
        """Return a number that grows while the device is given work; None where nothing counts that.

        Nearly every kernel allocates its result. Call this from any thread.
        """
        if not hasattr(self.memory, "memory_stats"):
            return None
        stats = self.memory.memory_stats(self._device)
        allocations = stats.get("allocation.all.allocated")  # 0 with `backend:cudaMallocAsync`
        return allocations + self._copies if allocations else None

    def is_ready(self, place: str) -> bool:
        """Return whether a stage can compute without any weights being moved."""
        return not self._can_move or (place not in self._away and (self._has_room(place) or not self._others(place)))

    def run(self, place: str, work: Callable[[], T], *, is_step: bool = False) -> T:
        """Do a stage's work with its weights on the device, and note what it needs beside them.

        That is known only afterwards. So work that runs out of memory while other stages have some is done again without them.
        """
        if not self._can_move:
            return work()
        try:
            return self._run(place, work, is_step)
        except Exception as error:
            if not is_out_of_memory(error) or not self._others(place):
                raise
        gc.collect()  # outside of the `except`: until its end the error holds what the work had on the device
        for other in self._others(place):
            self._move_out(other, instead=place)
        return self._run(place, work, is_step)

    def _run(self, place: str, work: Callable[[], T], is_step: bool) -> T:
        self._make_room(place)
        self.memory.reset_peak_memory_stats()
        before = self.memory.memory_allocated()
        made = work()
        # What the work leaves on the device, such as the weights that it loads, takes its room already.
        self._working[place][is_step] = self.memory.max_memory_allocated() - max(before, self.memory.memory_allocated())
        return made

    def _make_room(self, place: str) -> None:
        """Bring a stage's weights to the device. Those that were idle longest leave, until it has the room that it needed last time."""
        for other in self._others(place):
            if self._has_room(place):
                break
            self._move_out(other, instead=place)
        family = place.rpartition(".")[0]
        if place in self._away:
            self._move_in(place)
            self.swaps += family != self._family
            self._family = family
        self._stages[place] = self._stages.pop(place)

    def _others(self, place: str) -> list[str]:
        """Return the other stages that are on the device, the one first that has been idle longest."""
        return [other for other in self._stages if other != place and other not in self._away]

    def _has_room(self, place: str) -> bool:
        away = sum(copy.nbytes() for _, copy in self._away.get(place, ()))
        return away + MARGIN * max(self._working[place].values(), default=0) <= self.free_bytes()

    def _move_out(self, place: str, *, instead: str) -> None:
        began = time.monotonic()
        self.synchronize()  # `offload: group` copies in a stream of its own
        for storage in find_storages(self._stages[place](), self._device):
            self._away[place].append((storage, storage.cpu()))
            self._copies += 1
            storage.resize_(0)
        size = sum(copy.nbytes() for _, copy in self._away[place])
        self.memory.empty_cache()
        log.info("stage %s made room for %s: %.1f GB to main memory in %.1f s", place, instead, size / 1e9, self._end_move(began))

    def _move_in(self, place: str) -> None:
        began, away = time.monotonic(), self._away[place]
        try:
            for storage, copy in away:
                storage.resize_(copy.nbytes())
        except RuntimeError:  # a stage is on the device or away, never half of each
            for storage, _ in away:
                storage.resize_(0)
            raise
        for storage, copy in self._away.pop(place):
            storage.copy_(copy)
            self._copies += 1
        log.info("stage %s is back on the device after %.1f s", place, self._end_move(began))

    def _end_move(self, began: float) -> float:
        self.moved_at = time.monotonic()
        self.moving_seconds += self.moved_at - began
        return self.moved_at - began

    def synchronize(self) -> None:
        """Wait for the work that has only been sent to the device."""
        self._module.synchronize()

    def rest(self) -> None:
        """Give what the allocator has cached to the other processes on the device. PyTorch would keep it."""
        if self._has_neighbours:
            self._empty_cache()

    def recover(self) -> None:
        """Free what work has left behind that ran out of memory."""
        gc.collect()
        self._empty_cache()

    def _empty_cache(self) -> None:
        if hasattr(self._module, "empty_cache"):  # a CPU has none
            self._module.empty_cache()


def find_storages(stage: Any, device: torch.device) -> list[UntypedStorage]:
    """Return the storages on the device of all networks and LoRAs that a stage's attributes lead to, each once."""
    found: dict[int, UntypedStorage] = {}
    seen: set[tuple[int, bool]] = set()
    todo: list[tuple[Any, bool]] = [(stage, False)]
    while todo:
        value, is_owned = todo.pop()
        if (id(value), is_owned) in seen or isinstance(value, type | ModuleType | FunctionType):
            continue
        seen.add((id(value), is_owned))
        if isinstance(value, Tensor):
            if is_owned and value.device.type == device.type and (storage := value.untyped_storage()).nbytes() and storage.resizable():
                found[storage.data_ptr()] = storage
            continue
        items = value.values() if isinstance(value, dict) else value if isinstance(value, list | tuple | set) else ()
        todo += [(part, is_owned or isinstance(value, OWNERS)) for part in (*items, *getattr(value, "__dict__", {}).values())]
    return list(found.values())
