"""Send a method call from rank 0 to all other ranks.

Tensors among the arguments are broadcast, which is faster than pickling them. Everything else is sent as a `RankCall`.
"""

import io
import pickle
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import torch
import torch.distributed as dist
from torch import Tensor

from aiprod_components.stages.distributed.rank_votes import vote_ready

Arguments = tuple[tuple[Any, ...], dict[str, Any]]  # positional and keyword arguments


@dataclass(frozen=True)
class RankCall:
    """A method call that rank 0 tells the other ranks to make on their copy of a network."""

    method: str
    arguments: bytes  # pickled, with an index in place of each tensor
    tensors: tuple[tuple[torch.Size, torch.dtype], ...]  # shape and dtype of each tensor that rank 0 will broadcast
    is_eager: bool = False  # whether the ranks must bypass `torch.compile` for this call
    number: int = 0  # the index of the network to call; the ranks hold several networks if several stages share them


def pack_rank_call(
    method: str, arguments: Arguments, *, number: int, is_eager: bool, device: torch.device
) -> tuple[RankCall, list[Tensor]]:
    """Return the `RankCall` to send, and the tensors to `broadcast`."""
    packed = io.BytesIO()
    pickler = _Pickler(packed)
    pickler.dump(arguments)
    # Always copy: an expanded scalar counts as contiguous, but cannot be viewed as bytes.
    tensors = [tensor.to(device, memory_format=torch.contiguous_format, copy=True) for tensor in pickler.tensors]
    tensor_specs = tuple((tensor.shape, tensor.dtype) for tensor in tensors)
    return RankCall(method, packed.getvalue(), tensor_specs, is_eager, number), tensors


def receive_arguments(call: RankCall, device: torch.device) -> Arguments:
    """Take part in rank 0's broadcast, and return the call's arguments with their tensors."""
    tensors = [torch.empty(shape, dtype=dtype, device=device) for shape, dtype in call.tensors]
    broadcast(tensors)
    return _Unpickler(io.BytesIO(call.arguments), tensors).load()


def broadcast(tensors: Sequence[Tensor]) -> None:
    """Send tensors from rank 0 to all others, as bytes because not every backend supports every dtype."""
    vote_ready()  # raises if a rank has failed, for example to allocate its tensors
    for tensor in tensors:
        dist.broadcast(tensor.view(-1).view(torch.uint8), src=0)


class _Pickler(pickle.Pickler):
    """Pickles everything but tensors, which it collects in `tensors`."""

    def __init__(self, file: io.BytesIO) -> None:
        super().__init__(file, protocol=pickle.HIGHEST_PROTOCOL)
        self.tensors: list[Tensor] = []
        self._numbers: dict[int, int] = {}

    def persistent_id(self, obj: Any) -> int | None:
        if not isinstance(obj, Tensor):
            return None
        if id(obj) not in self._numbers:
            self._numbers[id(obj)] = len(self.tensors)
            self.tensors.append(obj)
        return self._numbers[id(obj)]


class _Unpickler(pickle.Unpickler):
    def __init__(self, file: io.BytesIO, tensors: Sequence[Tensor]) -> None:
        super().__init__(file)
        self._tensors = tensors

    def persistent_load(self, pid: int) -> Tensor:
        return self._tensors[pid]
