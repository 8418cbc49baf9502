"""Open the tensors of a safetensors file so that only the one in use takes main memory.

safetensors maps a file whole, and every page that was read stays with the process until the last
tensor is dropped. Here each tensor is mapped by itself, for as long as it is read.
"""

import json
import mmap
import os
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from operator import attrgetter
from pathlib import Path
from typing import IO, Any

import torch
from safetensors.torch import load_file
from torch import Tensor

from aiprod_components.errors import CheckpointError


class LazyTensor(Tensor):
    """A tensor whose numbers `read` computes. Operations on it are recorded, and give lazy tensors.

    `outline` is the same on the meta device. `stored` is the tensor in its file's lasting map, or
    None for the result of an operation.
    """

    outline: Tensor
    read: Callable[[], Tensor]
    stored: Tensor | None

    @classmethod
    def __torch_function__(cls, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None) -> Any:
        name = getattr(func, "__name__", "")
        if name == "__setitem__" or (name.endswith("_") and not name.endswith("__")):
            raise RuntimeError(f"{name} would change a lazy tensor in place")

        def call(take: Callable[[LazyTensor], Tensor]) -> Any:
            named = {key: _replaced(value, take) for key, value in (kwargs or {}).items()}
            return func(*_replaced(args, take), **named)

        def read(place: int | None = None) -> Tensor:
            made = call(lambda tensor: tensor.read())
            return made if place is None else made[place]

        made = call(attrgetter("outline"))
        if isinstance(made, Tensor):
            return _lazy(made, read)
        if isinstance(made, tuple | list) and made and isinstance(made[0], Tensor):
            return tuple(_lazy(each, partial(read, place)) for place, each in enumerate(made))
        return made

    def load(self, dtype: torch.dtype) -> Tensor:
        """Return the numbers to keep. Those that are stored in this dtype are not copied."""
        if self.stored is not None and self.stored.dtype == dtype:
            return self.stored
        return self.read().to(dtype, copy=True)


def open_lazily(file: Path) -> dict[str, LazyTensor]:
    """Return a file's tensors without reading them. Raises SafetensorError and OSError.

    This and every later read raise CheckpointError once another file has taken its place.
    """
    opened = file.stat()
    stored = load_file(file)  # which checks the header
    with file.open("rb") as content:
        _refuse_replaced(content, opened)
        header = json.loads(content.read(int.from_bytes(content.read(8), "little")))
        first = content.tell()
    return {
        key: as_lazy(tensor, partial(_map_tensor, file, opened, first + header[key]["data_offsets"][0], tensor))
        for key, tensor in stored.items()
    }


def as_lazy(stored: Tensor, read: Callable[[], Tensor] | None = None) -> LazyTensor:
    """Wrap a tensor that exists. `read` gives the same numbers in another way."""
    outline = torch.empty(stored.shape, dtype=stored.dtype, device="meta")
    return _lazy(outline, read or stored.detach, stored)


def _lazy(outline: Tensor, read: Callable[[], Tensor], stored: Tensor | None = None) -> LazyTensor:
    made = outline.as_subclass(LazyTensor)
    made.outline = outline
    made.read = read
    made.stored = stored
    return made


def _refuse_replaced(content: IO[bytes], opened: os.stat_result) -> None:
    if not os.path.samestat(os.fstat(content.fileno()), opened):
        raise CheckpointError(f"{content.name} was replaced while it was read; load the model again")


def _map_tensor(file: Path, opened: os.stat_result, start: int, like: Tensor) -> Tensor:
    if not like.numel():
        return like
    skipped = start % mmap.ALLOCATIONGRANULARITY
    with file.open("rb", buffering=0) as content:
        _refuse_replaced(content, opened)
        mapped = mmap.mmap(content.fileno(), skipped + like.nbytes, offset=start - skipped, access=mmap.ACCESS_COPY)
    return torch.frombuffer(mapped, dtype=like.dtype, offset=skipped).view(like.shape)


def _replaced(value: Any, take: Callable[[LazyTensor], Tensor]) -> Any:
    if type(value) in (list, tuple):
        return type(value)(_replaced(each, take) for each in value)
    return take(value) if isinstance(value, LazyTensor) else value
