"""Move the weights of stages between the GPU and RAM, for a process in which several stages share a GPU.

Stages may have weights in common. So weights move in groups: a group is all weights that the same set of stages uses.

A move works on a tensor's storage, as in FSDP: the bytes are copied to RAM, and the GPU storage is resized to 0.
So every tensor remains the same Python object, which tied weights, views, hooks and compiled code rely on.
`Module.to` does not ensure that. It would also allocate full memory for weights that are only broadcast views (`expand`).
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from types import FunctionType, ModuleType, NoneType
from typing import Any

import torch
from torch import Tensor, UntypedStorage, nn
from torch.utils.weak import WeakTensorKeyDictionary

from aiprod_components.byte_cache import ByteCache
from aiprod_components.lora.files import Lora
from aiprod_components.lora.fuser import LoraFuser
from aiprod_components.stages.distributed.rank_group import RankGroup

# A tensor counts as a weight only if it is found inside an object of these types. Any other tensor may belong to a
# cache that all stages use.
WEIGHT_OWNER_TYPES = (nn.Module, LoraFuser)
# The types that `find_weights` does not search. A RankGroup (the processes of a multi-GPU replica) is skipped because
# it may serve other stages too.
TYPES_WITHOUT_WEIGHTS = (
    str,
    int,
    float,
    NoneType,
    type,
    ModuleType,
    FunctionType,
    ByteCache,
    Lora,
    RankGroup,
)

StageSet = frozenset[str]  # identifies a group of weights by the stages that use it, such as {"miniature.denoiser"}
Storages = dict[UntypedStorage, Tensor]  # maps each storage to one of the tensors that view it


@dataclass
class StageStorages:
    """Holds the storages of a stage's weights, and the objects that fuse LoRAs into those weights.

    A storage has the size 0 while it is offloaded to RAM.
    """

    storages: Storages = field(default_factory=Storages)
    fusers: set[LoraFuser] = field(default_factory=set[LoraFuser])


def find_weights(stage: Any, device: torch.device) -> StageStorages:
    """Return a stage's weights on `device`, found by searching its attributes recursively."""
    found = StageStorages()
    seen: set[tuple[int, bool]] = set()
    todo: list[tuple[Any, bool]] = [(stage, False)]  # each value, with whether it was reached through one of WEIGHT_OWNER_TYPES
    while todo:
        value, is_owned = todo.pop()
        if (id(value), is_owned) in seen:
            continue
        seen.add((id(value), is_owned))
        if isinstance(value, Tensor):
            if is_owned and value.device.type == device.type:
                found.storages[value.untyped_storage()] = value
            continue
        if isinstance(value, LoraFuser):
            found.fusers.add(value)
        is_owned = is_owned or isinstance(value, WEIGHT_OWNER_TYPES)
        todo += [(part, is_owned) for part in _parts_of(value)]
    return found


def _parts_of(value: Any) -> list[Any]:
    items: Any = ()
    if isinstance(value, dict):
        items = value.values()
    elif isinstance(value, list | tuple | set):
        items = value
    parts = (*items, *getattr(value, "__dict__", {}).values())
    # Each of a network's thousands of modules has a dozen empty tables of hooks.
    return [part for part in parts if (part if isinstance(part, dict) else not isinstance(part, TYPES_WITHOUT_WEIGHTS))]


def group_by_users(stages: Mapping[str, StageStorages]) -> dict[StageSet, Storages]:
    """Return the storages that are on the device, each once, by the stages that use them."""
    groups = defaultdict[StageSet, Storages](dict)
    for weights in stages.values():
        for storage, tensor in weights.storages.items():
            if storage.nbytes() and storage.resizable():
                users = StageSet(stage_id for stage_id, each in stages.items() if storage in each.storages)
                groups[users][storage] = tensor
    return dict(groups)


def count_bytes(storages: Iterable[UntypedStorage]) -> int:
    return sum(storage.nbytes() for storage in storages)


class HostCopies:
    """The copies of weights in RAM. They are kept when the weights return to the device.

    A copy belongs to a tensor, since offloading gives a tensor a new storage in every pass.
    Above `max_bytes`, only weights that are away keep theirs.
    """

    def __init__(self, max_bytes: float) -> None:
        self._max_bytes = max_bytes
        self._copies: Any = WeakTensorKeyDictionary()
        self.bytes_out = 0
        self.bytes_in = 0

    def forget(self, changed: Iterable[Tensor]) -> None:
        for tensor in changed:
            self._copies.pop(tensor, None)

    def count_away(self, storages: Storages) -> int:
        """Return the bytes that emptied storages take when they return."""
        return count_bytes(self._copies[tensor] for tensor in storages.values())

    def move_out(self, storages: Storages) -> None:
        """Empty the storages. When this raises, all of them are still on the device."""
        new = {storage: tensor for storage, tensor in storages.items() if not self._has_copy(tensor)}
        self._shrink(self._max_bytes - count_bytes(new), leaving=storages)
        for storage, tensor in new.items():
            self._copies[tensor] = storage.cpu()
            self.bytes_out += storage.nbytes()
        for storage in storages:
            storage.resize_(0)

    def move_in(self, storages: Storages) -> None:
        """Fill the storages again. When the device is out of memory, all of them stay empty."""
        try:
            for storage, tensor in storages.items():
                storage.resize_(self._copies[tensor].nbytes())
        except RuntimeError:
            for storage in storages:
                storage.resize_(0)
            raise
        for storage, tensor in storages.items():
            storage.copy_(self._copies[tensor])
            self.bytes_in += storage.nbytes()

    def _has_copy(self, tensor: Tensor) -> bool:
        return tensor in self._copies and self._copies[tensor].nbytes() == tensor.untyped_storage().nbytes()

    def _shrink(self, max_bytes: float, *, leaving: Storages) -> None:
        excess = count_bytes(self._copies.values()) - max_bytes
        for tensor in list(self._copies):
            if excess <= 0:
                return
            storage = tensor.untyped_storage()
            if storage.nbytes() and storage not in leaving:
                excess -= self._copies.pop(tensor).nbytes()
