"""A device that is not the CPU, for machines without a GPU.

Its tensors hold their numbers in the host's memory, are computed by the CPU, and refuse to meet the host's tensors, as a GPU's do. `MEMORY`
counts their bytes, and can be given a limit. PyTorch is changed for good by importing this, so do it in a process of its own.
"""

import threading
import weakref
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import torch
import torch.distributed as dist
import torch.nn.functional as F
from torch import Tensor
from torch.utils.backend_registration import _setup_privateuseone_for_python_backend

_setup_privateuseone_for_python_backend("pretend")
torch.pretend.get_amp_supported_dtype = lambda: [torch.float32, torch.bfloat16, torch.float16]  # SkyReels and Mochi use autocast
dist.Backend.backend_capability["gloo"].append("pretend")  # a batch of transfers asks for its device's backend
# Modules then move by new parameters; the old ones cannot change their kind.
torch.__future__.set_overwrite_module_params_on_conversion(True)

PRETEND = torch.device("pretend", 0)
CPU = torch.device("cpu")
aten = torch.ops.aten

# What may take tensors of both devices: copies, and the indices of a tensor that is on the device.
CROSSING = {"to", "_to_copy", "copy_", "_copy_from", "type_as"}
INDEXING = {"index", "index_put", "index_put_", "_index_put_impl_"}
# A single number of the host may be an operand, but no part of these.
STRICT = {"cat", "stack"}


class Memory:
    """The device's memory, which `torch.pretend` tells of by the names that `torch.cuda` has.

    `reserved` is what a caching allocator would keep from other processes: the most that was live since the last `empty_cache`.
    Only the results of operations count, not what an operation needs while it runs.
    """

    def __init__(self) -> None:
        self.limit = 2**40
        self.live = self.peak = self.reserved = 0
        self.copied_out = self.copied_in = 0  # bytes of whole storages
        self._counted = weakref.WeakKeyDictionary[torch.UntypedStorage, list[int]]()
        self._lock = threading.RLock()  # the collector may free a tensor while another is counted

    def take(self, storage: torch.UntypedStorage) -> None:
        """Count a storage once, until it is freed. Raises torch.OutOfMemoryError."""
        with self._lock:
            if storage not in self._counted:
                self._add(storage.nbytes())
                size = self._counted[storage] = [storage.nbytes()]
                weakref.finalize(storage, lambda: self._add(-size[0]))

    def _add(self, size: int) -> None:
        with self._lock:
            if size > 0 and self.live + size > self.limit:
                raise torch.OutOfMemoryError(f"pretend out of memory. Tried to allocate {size} bytes; {self.live} of {self.limit} in use")
            self.live += size
            self.peak, self.reserved = max(self.peak, self.live), max(self.reserved, self.live)

    def resize(self, storage: torch.UntypedStorage, size: int) -> None:
        with self._lock:
            self._add(size - storage.nbytes())
            self._counted[storage][0] = size
            storage.resize_(size)

    def reset_peak(self, device: Any = None) -> None:
        self.peak = self.live

    def empty_cache(self) -> None:
        self.reserved = self.live


MEMORY = Memory()
torch.pretend.memory_allocated = lambda device=None: MEMORY.live
torch.pretend.max_memory_allocated = lambda device=None: MEMORY.peak
torch.pretend.memory_reserved = lambda device=None: MEMORY.reserved
torch.pretend.mem_get_info = lambda device=None: (MEMORY.limit - MEMORY.reserved, MEMORY.limit)
torch.pretend.reset_peak_memory_stats = MEMORY.reset_peak
torch.pretend.empty_cache = MEMORY.empty_cache
torch.pretend.synchronize = lambda device=None: None


class PretendStorage:
    """A storage of the device, which can be emptied and filled again."""

    def __init__(self, held: torch.UntypedStorage) -> None:
        self._held = held
        self.nbytes = held.nbytes
        self.data_ptr = held.data_ptr
        self.resizable = held.resizable

    def cpu(self) -> Any:
        MEMORY.copied_out += self.nbytes()
        return self._held.clone()

    def copy_(self, source: torch.UntypedStorage) -> None:
        MEMORY.copied_in += self.nbytes()
        self._held.copy_(source)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, PretendStorage) and self._held is other._held

    def __hash__(self) -> int:
        return id(self._held)

    def resize_(self, size: int) -> None:
        MEMORY.resize(self._held, size)


class PretendTensor(Tensor):
    """A tensor of the device; `held` has its numbers."""

    held: Tensor

    @staticmethod
    def __new__(cls, held: Tensor) -> "PretendTensor":
        MEMORY.take(held.untyped_storage())
        # A view of a parameter must not be made in inference mode.
        with torch.inference_mode(False):
            made = Tensor._make_wrapper_subclass(
                cls, held.size(), strides=held.stride(), storage_offset=held.storage_offset(), dtype=held.dtype, device=PRETEND
            )
        made.held = held
        return made

    def untyped_storage(self) -> Any:
        return PretendStorage(self.held.untyped_storage())

    def __repr__(self, **_: Any) -> str:
        return f"PretendTensor({self.held})"

    @classmethod
    def __torch_function__(cls, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None) -> Any:
        # Otherwise PyTorch would choose another way to compute it than for the CPU, and the last bits would differ.
        if func is F.scaled_dot_product_attention:
            return compute(func, args, kwargs or {})
        if func is Tensor.tolist:
            return args[0].held.tolist()
        with torch._C.DisableTorchFunctionSubclass():
            return func(*args, **(kwargs or {}))

    @classmethod
    def __torch_dispatch__(cls, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None) -> Any:
        return compute(func, args, kwargs or {})


def compute(func: Callable[..., Any], args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
    """Compute on the CPU what the device is asked for."""
    name, leaves = func.__name__.partition(".")[0], list[Any]()
    if name == "_has_compatible_shallow_copy_type":  # which PyTorch asks when a module moves
        return False
    given, options = _held((args, kwargs), leaves)
    if name not in CROSSING:
        _refuse_mixed(name, args, leaves)
    made = func(*given, **options)
    if func is aten.copy_.default:
        return args[0]
    ours = [leaf for leaf in leaves if isinstance(leaf, PretendTensor)]
    named = next((leaf for leaf in leaves if isinstance(leaf, torch.device)), None)
    here = bool(ours) if named is None else named.type == PRETEND.type
    if name == "to" and made is given[0] and here != isinstance(args[0], PretendTensor):
        made = made.clone()  # the two devices share no memory
    return _wrapped(made, ours) if here else made


def _held(value: Any, leaves: list[Any]) -> Any:
    """Return the value as the CPU knows it, and add its parts to `leaves`. PyTorch's own trees are several times as slow."""
    if isinstance(value, dict):
        return {name: _held(item, leaves) for name, item in value.items()}
    if isinstance(value, list | tuple):
        return type(value)([_held(item, leaves) for item in value])
    leaves.append(value)
    if isinstance(value, PretendTensor):
        if value.held.numel() and not value.held.untyped_storage().nbytes():
            raise RuntimeError("an illegal memory access: the tensor's storage is empty")
        return value.held
    return CPU if isinstance(value, torch.device) else value


def _refuse_mixed(name: str, args: Sequence[Any], leaves: Sequence[Any]) -> None:
    """Raise RuntimeError where a GPU would."""
    hosts = [leaf for leaf in leaves if isinstance(leaf, Tensor) and not isinstance(leaf, PretendTensor)]
    if name in INDEXING and isinstance(args[0], PretendTensor):
        return
    if any(host.ndim or name in STRICT for host in hosts):
        raise RuntimeError(f"{name}: expected all tensors to be on the same device, but found at least two, {PRETEND} and cpu")


def _wrapped(made: Any, ours: Sequence[PretendTensor]) -> Any:
    """Return what was made as the device's. An operation in place gives back the tensor that it was given."""
    if isinstance(made, list | tuple):
        return type(made)([_wrapped(item, ours) for item in made])
    if not isinstance(made, Tensor):
        return made
    same = next((tensor for tensor in ours if tensor.held is made), None)
    return PretendTensor(made) if same is None else same


def _empty(size: Sequence[int], *, dtype: Any = None, memory_format: Any = None, **_: Any) -> PretendTensor:
    return PretendTensor(torch.empty(size, dtype=dtype, device=CPU, memory_format=memory_format or torch.contiguous_format))


def _empty_strided(size: Sequence[int], stride: Sequence[int], *, dtype: Any = None, **_: Any) -> PretendTensor:
    return PretendTensor(torch.empty_strided(size, stride, dtype=dtype, device=CPU))


def _copy_from(source: Tensor, target: Tensor, non_blocking: bool = False) -> Tensor:
    _held(target, []).copy_(_held(source, []))
    return target


def _factory(name: str) -> Callable[..., PretendTensor]:
    packet, _, overload = name.partition(".")
    make = getattr(getattr(aten, packet), overload or "default")
    return lambda *args, dtype=None, **_: PretendTensor(make(*args, dtype=dtype, device=CPU))


AUTOCAST = torch.library.Library("_", "IMPL")  # which changes nothing here
AUTOCAST.fallback(torch.library.fallthrough_kernel, "AutocastPrivateUse1")
LIBRARY = torch.library.Library("aten", "IMPL")
for operation, implementation in {"empty.memory_format": _empty, "empty_strided": _empty_strided, "_copy_from": _copy_from}.items():
    LIBRARY.impl(operation, implementation, "PrivateUse1")
LIBRARY.impl("_local_scalar_dense", lambda number: number.held.item(), "PrivateUse1")  # for `torch.tensor` of the device's numbers
for factory in ("arange", "arange.start", "arange.start_step", "linspace", "eye", "eye.m"):  # they would resize an empty tensor
    LIBRARY.impl(factory, _factory(factory), "PrivateUse1")
