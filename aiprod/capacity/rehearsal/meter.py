"""Count the memory and the kernels of code that runs on PyTorch's meta device, whose tensors have a shape but no values.

PyTorch takes up to a millisecond to infer a result's shape, and a tiled video has a million operations. So counts
are cached by the shapes of the arguments, and a repeated call is counted without being run. This applies to single
operations, and to a whole pass of a VAE over one tile.
"""

import weakref
from collections import Counter
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import Token
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple, Self

import torch
import torch.fx.experimental._config as shapes  # there is no public name for the one setting that is needed
from torch import Tensor, nn
from torch.nn.modules.module import register_module_module_registration_hook
from torch.utils._python_dispatch import TorchDispatchMode  # the only way to see every operation

from aiprod.capacity.rehearsal import onednn
from aiprod.capacity.rehearsal.operations import (
    ATTENTION,
    CUDA_GRAPH_LAUNCH,
    Operation,
    backend_of,
    count_bytes,
    count_flops,
    fuse_operations,
    is_one_kernel,
    name_of,
    precision_of,
)
from aiprod_components.devices.matmul_precision import allows_tf32
from aiprod_components.kernels.fused import kernel_count_hook
from aiprod_components.kernels.graphs import count_as_replay

shapes.meta_nonzero_assume_all_nonzero = True  # assume that a boolean mask selects every element
META = torch.device("meta")
CPU = torch.device("cpu")

# These operations read a tensor's values, which a meta tensor lacks. So the meter makes up their result:
# True for comparisons and boolean tensors, and otherwise 1. That is enough, because stages only ask whether values are
# finite, or whether any is above zero.
VALUE_READING_OPS = {"_local_scalar_dense", "item"}
COMPARING_OPS = {"is_nonzero", "equal", "allclose"}

aten = torch.ops.aten
VIEW_OPS = {aten.select.int, aten.slice.Tensor, aten.view.default, aten.unsqueeze.default}  # the most frequent views; they cost nothing


class TensorSpec(NamedTuple):
    """The metadata that fully describes a meta tensor."""

    shape: tuple[int, ...]
    stride: tuple[int, ...]
    dtype: torch.dtype
    device: torch.device


@dataclass(frozen=True)
class CachedCounts:
    """Holds the counts of one call, so that a call with arguments of the same shapes need not run."""

    peak_increase_bytes: int  # over the memory in use at the call's start
    operations: Counter[Operation]  # how often the call ran each kernel
    result_specs: Any  # the call's result, with each tensor replaced by its `TensorSpec`


class Meter(TorchDispatchMode):
    """Counts the memory and the kernels of all operations on the meta device. Use it as a context manager."""

    # A tensor with more elements than this is not really copied to the CPU. The copy is a single zero that is broadcast to the
    # tensor's shape, so that it takes no RAM.
    max_copied_elements = 2**24

    def __init__(self) -> None:
        super().__init__()
        self.operations: Counter[Operation] = Counter()
        self.peak_bytes = self._bytes_in_use = 0
        self._counted: dict[Hashable, CachedCounts] = {}  # keyed by the function and the shapes of its arguments
        self._counted_storages = weakref.WeakSet[torch.UntypedStorage]()  # the storages whose bytes are counted already
        self._entered: list[tuple[Token[Any], Token[Any]]] = []  # to reset the context variables that `__enter__` sets
        self._graph_pool_bytes = 0  # bytes of the memory pool that CUDA graphs reserve

    def __enter__(self) -> Self:
        # These hooks make fused kernels and CUDA graphs report to this meter, so that each counts as a single launch.
        self._entered.append((kernel_count_hook.set(self._count_as_one), count_as_replay.set(self._count_as_replay)))
        return super().__enter__()

    def __exit__(self, exc_type: Any, exc_val: Any, exc_tb: Any) -> None:
        for token in self._entered.pop():
            token.var.reset(token)
        super().__exit__(exc_type, exc_val, exc_tb)

    @property
    def bytes_in_use(self) -> int:
        return self._bytes_in_use

    @classmethod
    def _should_skip_dynamo(cls) -> bool:
        return False  # it would import PyTorch's compiler, which takes seconds

    def begin(self) -> int:
        """Start counting anew, and return the bytes that are taken now."""
        self.operations.clear()
        self._counted.clear()  # networks are built with another default dtype
        self.peak_bytes = self._bytes_in_use
        return self._bytes_in_use

    @contextmanager
    def repeating_tiles(self) -> Iterator[None]:
        """Let the VAEs of diffusers that are built in this block run their encoder and decoder once for each size of tile."""

        def wrap(owner: nn.Module, name: str, network: nn.Module) -> None:
            if name in ("encoder", "decoder") and hasattr(owner, "enable_tiling"):
                # Weakly, or a VAE that a stage drops would count until the next collection of garbage.
                network.forward = partial(self._pass_tile, weakref.ref(network))

        with register_module_module_registration_hook(wrap):
            yield

    def _pass_tile(self, network: Callable[[], Any], /, *args: Any, **kwargs: Any) -> Any:
        """Wan's VAE keeps the last frames of each layer in a list that it is given."""
        lists = [each for each in (*args, *kwargs.values()) if isinstance(each, list)]
        if (counted := self._counted.get(key := (network, _key_of((args, kwargs))))) is None:
            (made, _), self._counted[key] = self._count(lambda: (type(network()).forward(network(), *args, **kwargs), lists))
            return made
        with self._repeating(counted):
            for given, forms in zip(lists, counted.result_specs[1], strict=True):
                given[:] = [each if _form_of(each) == form else self._make(form) for each, form in zip(given, forms, strict=True)]
            return self._make(counted.result_specs[0])

    def _count_as_one(self, plain: partial[Any]) -> Any:
        """Count a fused function as one kernel. The plain form of an attention has thousands of operations, so it runs only once."""
        if (counted := self._counted.get(key := (plain.func, _key_of((plain.args, plain.keywords))))) is not None:
            with self._repeating(counted):
                return self._make(counted.result_specs)
        made, counted = self._count(partial(self._run_as_one, plain))
        if any(each.flops for each in counted.operations):
            self._counted[key] = counted
        return made

    def _count_as_replay(self, work: Callable[[], Any]) -> Any:
        """Count a block's kernels as one launch. Its graph keeps their memory, beside that of the eager call which a capture needs."""
        operations = self.operations
        self.operations = Counter()
        try:
            made, counted = self._count(work)
        finally:
            self.operations = operations
        operations.update({each._replace(is_replayed=True): count for each, count in counted.operations.items()})
        operations[CUDA_GRAPH_LAUNCH] += 1
        self._bytes_in_use += max(counted.peak_increase_bytes - self._graph_pool_bytes, 0)
        self._graph_pool_bytes = max(counted.peak_increase_bytes, self._graph_pool_bytes)
        self.peak_bytes = max(self.peak_bytes, self._bytes_in_use)
        return made

    def _run_as_one(self, plain: partial[Any]) -> Any:
        """The kernel reads its arguments, writes its results, and has the arithmetic of the attention in its plain form."""
        peak = self.peak_bytes
        operations = self.operations
        self.operations = inside = Counter[Operation]()
        try:
            made = plain()
        finally:
            self.operations = operations
            self.peak_bytes = max(peak, self._bytes_in_use)
        read = set(_on_device((plain.args, plain.keywords)))
        operations[fuse_operations(inside, plain.func.__name__, moved_bytes=count_bytes([*read, *_on_device(made)]))] += 1
        return made

    def _count(self, work: Callable[[], Any]) -> tuple[Any, CachedCounts]:
        start = self._bytes_in_use
        peak = self.peak_bytes
        operations = self.operations
        self.peak_bytes = start
        self.operations = Counter()
        try:
            made = work()
            return made, CachedCounts(self.peak_bytes - start, self.operations, _form_of(made))
        finally:
            operations.update(self.operations)
            self.peak_bytes = max(peak, self.peak_bytes)
            self.operations = operations

    @contextmanager
    def _repeating(self, counted: CachedCounts) -> Iterator[None]:
        """Count a call again, instead of the block that makes its results."""
        peak = max(self.peak_bytes, self._bytes_in_use + counted.peak_increase_bytes)
        operations = self.operations
        self.operations = Counter()
        yield
        operations.update(counted.operations)
        self.peak_bytes = peak
        self.operations = operations

    def _make(self, form: Any) -> Any:
        def make(each: TensorSpec) -> Tensor:
            made = torch.empty_strided(each.shape, each.stride, dtype=each.dtype, device=each.device)
            self._track(made.untyped_storage())
            return made

        return _mapped(form, TensorSpec, make)

    def __torch_dispatch__(self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None) -> Any:
        given = dict(kwargs or {})
        if func in VIEW_OPS:
            return func(*args, **given)
        tensors = list(_on_device((args, given)))
        # `tensor[row] = 0` makes a scalar on the device, and HunyuanVideo's VAE fills a mask so, row by row.
        is_scalar = func is aten.scalar_tensor.default and given.get("dtype") is not None
        if not tensors and not is_scalar:
            return self._run(func, args, given, tensors)
        if (counted := self._counted.get(key := (func, _key_of((args, given))))) is not None:
            with self._repeating(counted):
                return args[0] if func._schema.is_mutable else self._make(counted.result_specs)
        made, counted = self._count(lambda: self._run(func, args, given, tensors))
        if func._schema.is_mutable:
            can_repeat = made is args[0] and torch.Tag.inplace_view not in func.tags
        else:
            can_repeat = (
                isinstance(made, Tensor) and made.is_meta and counted.peak_increase_bytes >= made.nbytes > 0 and not _shares(made, tensors)
            )
        if can_repeat:
            self._counted[key] = counted
        return made

    def _run(self, func: Any, args: Sequence[Any], given: dict[str, Any], tensors: list[Tensor]) -> Any:
        name = name_of(func)
        if tensors and name in VALUE_READING_OPS | COMPARING_OPS:
            self.operations[Operation(0, 0, "read")] += 1
            return True if name in COMPARING_OPS or tensors[0].dtype == torch.bool else 1
        if tensors and name == "nonzero":
            return torch.zeros((1, args[0].ndim), dtype=torch.long)  # schedulers look so for their first step
        if tensors and name == "split_with_sizes" and len(args[1]) == 1:
            return [args[0]]  # Qwen-Image cuts a prompt to the length that it has read from its mask
        if tensors and name == "dropout":
            return args[0]  # only the meta device copies it outside training
        if name == "mkldnn_convolution":
            return self._convolve_as_onednn(*args)
        if name == ATTENTION and tensors:
            made = self._attend(*args, **given)
        elif name == "unfold_backward":
            made = args[0].new_empty(args[1])  # PyTorch finds its size in a third of a second
        elif tensors and (host := _leaving(name, args, given, max_elements=self.max_copied_elements)) is not None:
            return host
        else:
            if not is_one_kernel(func):
                with self:
                    made = func.decompose(*args, **given)
                if made is not NotImplemented:
                    return made
            made = func(*args, **given)
        self._note(func, args, given, tensors, made)
        return made

    def _attend(self, q: Tensor, k: Tensor, v: Tensor, attn_mask: Tensor | None = None, *_: Any, **__: Any) -> Tensor:
        """A fused kernel never has all scores at once. It adds a mask to them, so PyTorch turns a boolean one into numbers first."""
        # On CUDA the result has the layout of the queries, so joining its heads copies nothing.
        made = torch.empty_like(q) if q.shape[-1] == v.shape[-1] else q.new_empty((*q.shape[:-1], v.shape[-1]))
        if attn_mask is not None and attn_mask.dtype == torch.bool:
            self.peak_bytes = max(self.peak_bytes, self._bytes_in_use + made.nbytes + attn_mask.numel() * q.element_size())
        return made

    def _convolve_as_onednn(self, given: Tensor, weight: Tensor, bias: Tensor | None, *settings: Any) -> Tensor:
        """Count a convolution with the copies that oneDNN makes inside it, which are no operations of PyTorch."""
        padding, stride, dilation, groups = settings
        convolve = aten.convolution.default
        args = (given, weight, bias, stride, padding, dilation, False, [0], groups)
        made = torch.empty_like(convolve(*args), memory_format=onednn.layout_of(given, weight))
        self._note(convolve, args, {}, list(_on_device(args)), made)
        self.peak_bytes = max(self.peak_bytes, self._bytes_in_use + onednn.workspace(given, weight, made))
        return made

    def _note(self, func: Any, args: Sequence[Any], kwargs: Mapping[str, Any], given: list[Tensor], result: Any) -> None:
        made = list(_on_device(result))
        old = {tensor.untyped_storage() for tensor in given}
        for tensor in made:
            self._track(tensor.untyped_storage())
        is_view = made and all(tensor.untyped_storage() in old for tensor in made) and not func._schema.is_mutable
        name = name_of(func)
        if is_view or not made or "empty" in name:
            return
        inputs = {key: value for key, value in kwargs.items() if key != "out"}
        read = _on_device((args[1:] if name == "copy_" else args, inputs))
        flops = count_flops(func, args, kwargs, result)
        numbers = precision_of(name, made[0].dtype, allows_tf32=allows_tf32())
        self.operations[Operation(flops, count_bytes([*read, *made]), name, numbers, backend_of(name, args, kwargs))] += 1

    def _track(self, storage: torch.UntypedStorage) -> None:
        if storage in self._counted_storages:
            return
        self._counted_storages.add(storage)
        size = storage.nbytes()
        self._bytes_in_use += size
        self.peak_bytes = max(self.peak_bytes, self._bytes_in_use)
        weakref.finalize(storage, self._free, size)

    def _free(self, size: int) -> None:
        self._bytes_in_use -= size


def _on_device(value: Any) -> Iterator[Tensor]:
    if isinstance(value, Tensor):
        if value.is_meta:
            yield value
    elif isinstance(value, list | tuple | dict):
        for each in value.values() if isinstance(value, dict) else value:
            yield from _on_device(each)


def _shares(made: Tensor, given: list[Tensor]) -> bool:
    return any(made.untyped_storage() is each.untyped_storage() for each in given)


def _mapped(value: Any, kind: type, change: Callable[[Any], Any]) -> Any:
    """Return a nest of lists, tuples and dicts with the values of one kind changed."""
    if isinstance(value, kind):
        return change(value)
    if isinstance(value, dict):
        return {name: _mapped(each, kind, change) for name, each in value.items()}
    return type(value)(_mapped(each, kind, change) for each in value) if type(value) in (list, tuple) else value


def _form_of(value: Any) -> Any:
    return _mapped(value, Tensor, lambda each: TensorSpec(each.shape, each.stride(), each.dtype, each.device))


def _key_of(value: Any) -> Hashable:
    """Return what decides the sizes of a call's results. Indices on the host may, so a call with them is never the same."""
    if isinstance(value, Tensor):
        return (value.shape, value.stride(), value.dtype) if value.is_meta or not value.ndim else object()
    if isinstance(value, list | tuple | dict):
        return tuple(map(_key_of, value.items() if isinstance(value, dict) else value))
    return type(value), value  # 1 and 1.0 give other dtypes


def _leaving(name: str, args: Sequence[Any], kwargs: Mapping[str, Any], *, max_elements: int) -> Tensor | None:
    """Return what a copy from the device to the host gives: zeros (None: this is no such copy)."""
    if name == "copy_":
        target, source = args[:2]
        return target if source.device == META != target.device else None
    named = next((each for each in (*args, *kwargs.values()) if isinstance(each, torch.device)), None)
    if name not in ("to", "_to_copy") or named != CPU:
        return None
    source = args[0]
    dtype = next((each for each in (*args, *kwargs.values()) if isinstance(each, torch.dtype)), source.dtype)
    if source.numel() > max_elements:
        return torch.zeros((), dtype=dtype).expand(source.shape)
    return torch.zeros(source.shape, dtype=dtype)
