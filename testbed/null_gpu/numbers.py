"""Give a program on the null GPU the numbers that steer it.

Small tensors, such as masks and noise levels, are computed by the CPU in the GPU's own memory. What networks make is zeros.
Large floating-point tensors have no numbers on the host either, so that weights of true size cost no time and no RAM.
"""

import ctypes
import mmap
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cache
from typing import Any

import torch
from torch import Tensor
from torch.utils._python_dispatch import TorchDispatchMode  # the only way to see every operation

from aiprod_components.kernels import float8
from aiprod_components.kernels.fused import Kernel

CPU = torch.device("cpu")
META = torch.device("meta")
MAX_COMPUTED = 70_000  # numbers of a tensor on the card
MAX_FILLED = 8_000_000  # masks are larger, and cheap
MAX_COPIED = 1 << 20  # bytes; `libraries/runtime.c` gives the host zeros for more
MAX_ON_HOST = 250_000
NARROW = {torch.bfloat16, torch.float16, torch.float8_e4m3fn}  # those of networks, which steer nothing
FILLING = {"ones", "ones_like", "zeros", "zeros_like", "full", "fill_", "zero_"}
WITHOUT_NUMBERS = {"set_", "resize_", "record_stream"}
# These read numbers on the card before they return.
READING = {"linalg_solve", "stft", "equal", "allclose", "nonzero", "argwhere", "masked_select", "bincount", "repeat_interleave"}
aten = torch.ops.aten
# Most of what networks do. None of these makes a number that steers of a narrow tensor.
MOST_FREQUENT = {
    *(aten.view.default, aten.reshape.default, aten.unflatten.int, aten.flatten.using_ints, aten.unsqueeze.default, aten.expand.default),
    *(aten.select.int, aten.slice.Tensor, aten.transpose.int, aten.permute.default, aten.unbind.int, aten.contiguous.default),
    *(aten.linear.default, aten.empty_like.default, aten.mul_.Tensor, aten.gelu.default, aten.sigmoid.default, aten.dropout.default),
}


class Numbers(TorchDispatchMode):
    """Holds for the thread that enters it."""

    def __init__(self) -> None:
        super().__init__()
        _trust_kernels()
        _narrow_at_once()

    @classmethod
    def _should_skip_dynamo(cls) -> bool:
        return False  # it would import PyTorch's compiler, which takes seconds

    def __torch_dispatch__(self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None) -> Any:
        named = dict(kwargs or {})
        if args and func in MOST_FREQUENT and (args[0].is_meta or _is_narrow(args[0])):
            return func(*args, **named)
        parts = list(_leaves((args, named)))
        given = [each for each in parts if isinstance(each, Tensor)]
        devices = {each.device.type if isinstance(each, Tensor) else each.type for each in parts if isinstance(each, Tensor | torch.device)}
        if "cuda" in devices and "meta" not in devices:
            return _run_on_gpu(func, args, named, given)
        if devices == {"cpu"} and any(each.is_floating_point() and each.numel() > MAX_ON_HOST for each in given):
            return _run_without_numbers(func, args, named)
        return func(*args, **named)


def _run_on_gpu(func: Any, args: Sequence[Any], named: dict[str, Any], given: list[Tensor]) -> Any:
    name = func.overloadpacket.__name__
    maximum = MAX_FILLED if name in FILLING else MAX_COMPUTED
    is_small = all(each.numel() <= maximum for each in given)
    is_masked = name == "index" and any(each.dtype == torch.bool for each in given[1:])
    if name == "istft":  # it checks its window, and a sound is short
        return _compute(func, args, named).zero_().cuda()
    if is_small and (name in READING or is_masked):
        return _mapped(_compute(func, args, named), Tensor.cuda)
    if name == "equal":
        return args[0].shape == args[1].shape
    made = func(*args, **named)
    results = [each for each in _leaves(made) if isinstance(each, Tensor) and not _is_narrow(each)]
    if not results or "empty" in name or name in WITHOUT_NUMBERS or (not func._schema.is_mutable and _is_view(results[0], given)):
        return made
    has_numbers = is_small and not any(map(_is_narrow, given)) and "conv" not in name
    if has_numbers and all(each.numel() <= maximum for each in results) and "_scaled_" not in name:
        _write(results, _compute(func, args, named))
    elif any(each.is_cuda for each in given):
        for result in results:
            if result.nbytes <= MAX_COPIED and 0 not in result.stride():
                _on_host(result).fill_(result.dtype == torch.bool)  # programs ask whether all numbers are finite
    return made


def _write(results: list[Tensor], computed: Any) -> None:
    for result, value in zip(results, _leaves(computed), strict=False):
        if result.is_cuda and isinstance(value, Tensor) and result.shape == value.shape and 0 not in result.stride():
            # Networks predict zeros here, and samplers divide by their deviation.
            _on_host(result).copy_(value.masked_fill(value.isnan(), 0) if value.is_floating_point() else value)


def _run_without_numbers(func: Any, args: Sequence[Any], named: dict[str, Any]) -> Any:
    """Return results of the right size on the host. Only views are really made."""
    name = func.overloadpacket.__name__
    if name in ("pin_memory", "_pin_memory"):
        return torch.empty_strided(args[0].shape, args[0].stride(), dtype=args[0].dtype, pin_memory=True)
    if "empty" in name or name in WITHOUT_NUMBERS or name in READING or name == "is_pinned":
        return func(*args, **named)
    if func._schema.is_mutable:
        return named.get("out", args[0])
    outline_args, outline_named = _mapped((args, named), _on_meta)
    outlines = func(*outline_args, **outline_named)
    given = [each for each in _leaves(outline_args) if isinstance(each, Tensor)]
    if any(not isinstance(each, Tensor) or _is_view(each, given) for each in _leaves(outlines)):
        return func(*args, **named)
    return _mapped(outlines, _blank)


def _compute(func: Any, args: Sequence[Any], named: dict[str, Any]) -> Any:
    args, named = _mapped((args, named), _on_host)
    return func(*args, **named)


def _on_host(value: Any) -> Any:
    """Return a tensor of the host that shares its memory with one of the card."""
    if isinstance(value, torch.device):
        return CPU
    if not value.is_cuda:
        return value
    if not value.numel():
        return torch.empty(value.shape, dtype=value.dtype)
    storage = value.untyped_storage()
    if not storage.nbytes():
        raise RuntimeError("CUDA error: an illegal memory access was encountered (the tensor's storage is empty)")
    memory = (ctypes.c_char * storage.nbytes()).from_address(storage.data_ptr())
    return torch.frombuffer(memory, dtype=value.dtype).as_strided(value.shape, value.stride(), value.storage_offset())


def _on_meta(value: Any) -> Any:
    if isinstance(value, torch.device):
        return META
    return torch.empty_strided(value.shape, value.stride(), dtype=value.dtype, device=META)


def _blank(outline: Any) -> Tensor:
    if outline.numel() <= MAX_ON_HOST or outline.dtype == torch.bool:
        return torch.full_like(outline, outline.dtype == torch.bool, device=CPU)
    zeros = mmap.mmap(-1, outline.untyped_storage().nbytes(), flags=mmap.MAP_PRIVATE)  # which take no memory
    return torch.frombuffer(zeros, dtype=outline.dtype).as_strided(outline.shape, outline.stride())


def _is_narrow(tensor: Tensor) -> bool:
    return tensor.dtype in NARROW and tensor.is_cuda


def _is_view(result: Tensor, given: list[Tensor]) -> bool:
    return any(result.untyped_storage() is each.untyped_storage() for each in given)


def _leaves(value: Any) -> Iterator[Any]:
    """Yield the parts of nested lists, tuples and dicts. PyTorch's own trees are several times as slow."""
    if not isinstance(value, list | tuple | dict):
        yield value
        return
    for each in value.values() if isinstance(value, dict) else value:
        yield from _leaves(each)


def _mapped(value: Any, change: Callable[[Any], Any]) -> Any:
    """Return nested lists, tuples and dicts with their tensors and devices changed."""
    if isinstance(value, dict):
        return {name: _mapped(each, change) for name, each in value.items()}
    if isinstance(value, list | tuple):
        return type(value)([_mapped(each, change) for each in value])
    return change(value) if isinstance(value, Tensor | torch.device) else value


@cache
def _narrow_at_once() -> None:
    """Let the host narrow a weight in one piece, since the pieces have no numbers and would take minutes all the same."""
    split_rows = float8.split_rows
    float8.split_rows = lambda rows, *, numbers: split_rows(rows, numbers=rows.numel() if rows.is_cpu else numbers)


@cache
def _trust_kernels() -> None:
    """Let Triton's kernels pass their check once they have been compiled and launched, though they compute nothing here."""
    find_error = Kernel.find_error

    def ignore_differences(kernel: Kernel[..., Any], device: torch.device, dtype: torch.dtype) -> str | None:
        found = find_error(kernel, device, dtype)
        return None if found is None or "differs" in found else found

    Kernel.find_error = ignore_differences  # pyright: ignore[reportAttributeAccessIssue]
