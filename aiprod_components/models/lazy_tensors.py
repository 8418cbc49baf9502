"""Open a file's tensors lazily, so that only the one in use takes RAM."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from operator import attrgetter
from typing import Any

import torch
from torch import Tensor

from aiprod_components.models.tensor_file import TensorFile


class LazyTensor(Tensor):
    """A tensor whose values are computed only when `read` is called. Operations on it are recorded, and return lazy tensors.

    `outline` is a meta tensor of the same shape and dtype. `is_stored` is true if the values come straight from the file,
    and false if they are the result of an operation.
    """

    outline: Tensor
    read: Callable[[], Tensor]
    is_stored: bool

    @classmethod
    def __torch_function__(cls, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None) -> Any:
        name = getattr(func, "__name__", "")
        if name == "__setitem__" or (name.endswith("_") and not name.endswith("__")):
            raise RuntimeError(f"{name} would change a lazy tensor in place")

        # Runs the operation with each lazy argument replaced by `take(argument)`: its meta tensor now, and its values
        # later.
        def call(take: Callable[[LazyTensor], Tensor]) -> Any:
            named = {key: _replaced(value, take) for key, value in (kwargs or {}).items()}
            return func(*_replaced(args, take), **named)

        def read(index: int | None = None) -> Tensor:
            made = call(lambda tensor: tensor.read())
            return made if index is None else made[index]

        made = call(attrgetter("outline"))
        if isinstance(made, Tensor):
            return _lazy(made, read)
        if isinstance(made, tuple | list) and made and isinstance(made[0], Tensor):
            return tuple(_lazy(each, partial(read, index)) for index, each in enumerate(made))
        return made

    def load(self, dtype: torch.dtype) -> Tensor:
        """Read the values. The result of an operation is copied, since it may be a view of a larger tensor."""
        return self.read().to(dtype, copy=not self.is_stored)


def open_lazily(file: TensorFile) -> dict[str, LazyTensor]:
    """Return a file's tensors without reading them. Reads raise what those of the file do."""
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
