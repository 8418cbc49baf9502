"""Open a weights file without reading its tensors, so that they can later be loaded into RAM one at a time.

Code that converts a checkpoint can slice or concatenate these lazy tensors as usual. Nothing is read until values are needed.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from operator import attrgetter
from typing import Any

import torch
from torch import Tensor

from aiprod_components.models.tensor_file import TensorFile


class LazyTensor(Tensor):
    """A tensor whose values are computed only when `read` is called. Operations on it are recorded, and return lazy tensors.

    `outline` is a tensor on the meta device: it has the same shape and dtype, but no values.
    `is_stored` is true if the values come straight from the file, and false if they are the result of an operation.
    """

    outline: Tensor
    read: Callable[[], Tensor]
    is_stored: bool

    @classmethod
    def __torch_function__(cls, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None) -> Any:
        """Record the operation `func`. PyTorch calls this method for every operation on a lazy tensor."""
        name = getattr(func, "__name__", "")
        if name == "__setitem__" or (name.endswith("_") and not name.endswith("__")):
            raise RuntimeError(f"{name} would change a lazy tensor in place")

        # Runs the operation, with each lazy argument replaced by `take(argument)`. It runs now on the meta tensors, to
        # find the result's shape. It runs again on the real values when the result is read.
        def call(take: Callable[[LazyTensor], Tensor]) -> Any:
            named = {key: _replaced(value, take) for key, value in (kwargs or {}).items()}
            return func(*_replaced(args, take), **named)

        def read(index: int | None = None) -> Tensor:  # `index` selects one result of an operation that has several
            result = call(lambda tensor: tensor.read())
            return result if index is None else result[index]

        result = call(attrgetter("outline"))
        if isinstance(result, Tensor):
            return _lazy(result, read)
        if isinstance(result, tuple | list) and result and isinstance(result[0], Tensor):  # several tensors, as from `chunk`
            return tuple(_lazy(each, partial(read, index)) for index, each in enumerate(result))
        return result  # not a tensor, but for example a shape

    def load(self, dtype: torch.dtype) -> Tensor:
        """Read the values. The result of an operation is copied, since it may be a view of a larger tensor."""
        return self.read().to(dtype, copy=not self.is_stored)


def open_lazily(file: TensorFile) -> dict[str, LazyTensor]:
    """Return a file's tensors without reading them. Reading one later raises the same errors as `TensorFile.read`."""
    outlines = {key: torch.empty(shape, dtype=file.dtype_of(key), device="meta") for key, shape in file.shapes.items()}
    return {key: _lazy(outline, partial(file.read, key), is_stored=True) for key, outline in outlines.items()}


def as_lazy(stored: Tensor) -> LazyTensor:
    """Wrap a tensor that exists."""
    return _lazy(torch.empty(stored.shape, dtype=stored.dtype, device="meta"), stored.detach, is_stored=True)


def _lazy(outline: Tensor, read: Callable[[], Tensor], *, is_stored: bool = False) -> LazyTensor:
    made = outline.as_subclass(LazyTensor)
    made.outline = outline
    made.read = read
    made.is_stored = is_stored
    return made


def _replaced(value: Any, take: Callable[[LazyTensor], Tensor]) -> Any:
    if type(value) in (list, tuple):
        return type(value)(_replaced(each, take) for each in value)
    return take(value) if isinstance(value, LazyTensor) else value
