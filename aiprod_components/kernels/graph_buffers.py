"""Copy a transformer block's input and output tensors to static buffers, since a CUDA graph needs fixed addresses."""

from collections.abc import Callable, Hashable, Iterable
from types import NoneType
from typing import Any
from weakref import WeakValueDictionary, ref

import torch
from torch import Tensor

# The types of arguments that need no buffer: their values are fixed in the captured graph.
CONSTANT_TYPES = (NoneType, bool, int, float, str, torch.dtype, torch.device)


class Buffer:
    """Holds a tensor at a fixed address, with the shape and strides of the tensor `like`.

    The strides decide the order in which a kernel sums, so other strides could change the result by rounding.
    """

    def __init__(self, like: Tensor) -> None:
        self.tensor = like.new_empty_strided(like.shape, like.stride())
        self._source: ref[Tensor] | None = None  # the tensor that `fill_once` last copied in
        self._readers: set[int] = set()  # ids of the transformer blocks that have read that copy

    def fill(self, source: Tensor) -> None:
        """Copy `source` into the buffer."""
        target = self.tensor
        # A dimension made by `expand` has stride 0: all its entries share one address. Copy only its first entry.
        if 0 in target.stride():
            stored = tuple(slice(None if stride else 1) for stride in target.stride())
            target = target[stored]
            source = source[stored]
        target.copy_(source)

    def fill_once(self, source: Tensor, *, reader: object) -> None:
        """Copy `source` into the buffer, unless it was already copied in this forward pass.

        That saves copies, since all transformer blocks of a pass get the same prompt and positions. `reader` is the
        calling block. If the same block calls again, a new pass has begun, and `source` may have been changed in
        place.
        """
        if self._source is None or self._source() is not source or id(reader) in self._readers:
            self.fill(source)
            self._source = ref(source)
            self._readers.clear()
        self._readers.add(id(reader))

    def copy(self) -> Tensor:
        """Return a new tensor with the buffer's values and strides."""
        duplicate = Buffer(self.tensor)
        duplicate.fill(self.tensor)
        return duplicate.tensor


class Buffers:
    """The buffers of one network. A `value` is a tensor or a constant, or any nesting of these in tuples, lists and dicts."""

    def __init__(self, device: torch.device) -> None:
        self._device = device
        self._buffers = WeakValueDictionary[Hashable, Buffer]()

    def get(self, role: Hashable, value: Any) -> list[Buffer]:
        """Return a buffer for each tensor of a value. All blocks get the same ones for one role and layout."""
        found: list[Buffer] = []
        for index, tensor in enumerate(self.tensors_in(value)):
            key = role, index, self.form_of(tensor)
            found.append(self._buffers.get(key) or self._buffers.setdefault(key, Buffer(tensor)))
        return found

    def fill(self, buffers: Iterable[Buffer], value: Any) -> None:
        for buffer, tensor in zip(buffers, self.tensors_in(value), strict=True):
            buffer.fill(tensor)

    def fill_once(self, buffers: Iterable[Buffer], value: Any, *, reader: object) -> None:
        for buffer, tensor in zip(buffers, self.tensors_in(value), strict=True):
            buffer.fill_once(tensor, reader=reader)

    def tensors_in(self, value: Any) -> list[Tensor]:
        found: list[Tensor] = []
        self._map(value, found.append)
        return found

    def replace(self, value: Any, tensors: Iterable[Tensor]) -> Any:
        """Return a value with these tensors in the places of its own."""
        following = iter(tensors)
        return self._map(value, lambda _: next(following))

    def form_of(self, value: Any) -> Hashable:
        """Return a key that describes a value, except for the contents of its device tensors.

        Raises TypeError for an object that may hide tensors.
        """
        if isinstance(value, Tensor):
            if self._is_on_device(value):
                return value.shape, value.stride(), value.dtype
            return value.shape, value.dtype, tuple(value.flatten().tolist())
        if isinstance(value, CONSTANT_TYPES):
            return type(value), value
        if isinstance(value, dict):
            return tuple(value), tuple(map(self.form_of, value.values()))
        if isinstance(value, list | tuple):
            return tuple(map(self.form_of, value))
        raise TypeError(f"a graph cannot take or return a {type(value).__name__}")

    def _map(self, value: Any, change: Callable[[Tensor], Any]) -> Any:
        if isinstance(value, Tensor):
            return change(value) if self._is_on_device(value) else value
        if isinstance(value, dict):
            return {name: self._map(each, change) for name, each in value.items()}
        if isinstance(value, list | tuple):
            return getattr(value, "_make", type(value))([self._map(each, change) for each in value])
        return value

    def _is_on_device(self, tensor: Tensor) -> bool:
        """Return whether kernels read a tensor. One of the host is a constant, and PyTorch passes a single number by value."""
        return tensor.device.type == self._device.type and not (tensor.is_cpu and tensor.ndim == 0)
