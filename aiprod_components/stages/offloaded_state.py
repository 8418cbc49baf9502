"""Offload a waiting request's sampler state to RAM and restore it, so that the running request has the GPU memory."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from dataclasses import fields, is_dataclass, replace
from functools import cache
from typing import Any

import torch
from torch import Tensor


class OffloadedState:
    """A sampler state whose tensors are in RAM. CPU tensors are not copied.

    In a replica with several GPUs, any rank can restore the state. Each rank sees only its own GPU, so a recorded device
    such as `cuda:0` is valid on all ranks.

    With `has_values=False`, only the tensors' shapes are stored. Such a state still tells how many sampler steps are
    done, but cannot be restored.
    """

    def __init__(self, state: Any, *, has_values: bool = True) -> None:
        self.has_values = has_values
        self._devices: list[torch.device] = []  # the original device of each tensor, in the order of traversal
        self.state = _with_tensors(state, self._take)

    def _take(self, tensor: Tensor) -> Tensor:
        self._devices.append(tensor.device)
        return tensor.cpu() if self.has_values else torch.empty_like(tensor, device="meta")

    def restore(self) -> Any:
        """Return the state with each tensor on its device."""
        devices = iter(self._devices)
        return _with_tensors(self.state, lambda tensor: tensor.to(next(devices)))

    @contextmanager
    def restored_on_side_stream(self) -> Iterator[Any]:
        """Yield the restored state, for a short computation whose result is copied to the CPU.

        On a GPU, the `with` block runs on a separate CUDA stream. So its copies do not wait for another video's step.
        """
        gpu = next((device for device in self._devices if device.type == "cuda"), None)
        with nullcontext() if gpu is None else torch.cuda.stream(_side_stream(gpu)):
            yield self.restore()


@cache  # reuse one stream per GPU: PyTorch caches freed memory per stream, so each new stream would hold more memory
def _side_stream(device: torch.device) -> Any:
    return torch.cuda.Stream(device)


def _with_tensors(value: Any, change: Callable[[Tensor], Tensor]) -> Any:
    """Return the value with `change` applied to each tensor inside it. Tensors are always visited in the same order."""
    if isinstance(value, Tensor):
        return change(value)
    if type(value) in (tuple, list):
        return type(value)(_with_tensors(part, change) for part in value)
    if isinstance(value, Mapping):
        return {name: _with_tensors(part, change) for name, part in value.items()}
    if is_dataclass(value) and not isinstance(value, type):
        return replace(value, **{part.name: _with_tensors(getattr(value, part.name), change) for part in fields(value)})
    return value
