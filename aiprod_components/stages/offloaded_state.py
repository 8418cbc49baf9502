"""the state of a request that waits for its next step <-> the same in main memory, which leaves the device's to the one that runs"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from dataclasses import fields, is_dataclass, replace
from functools import cache
from typing import Any

import torch
from torch import Tensor


class ParkedState:
    """A state whose tensors are in main memory. One of the CPU stays where it is.

    Another rank can restore it, since each sees only its own card, and so has the same name for it.
    One without values has only the shapes of its tensors: it tells how far a request is, and cannot be restored.
    """

    def __init__(self, state: Any, *, has_values: bool = True) -> None:
        self.has_values = has_values
        self._devices: list[torch.device] = []
        self.state = _with_tensors(state, self._take)

    def _take(self, tensor: Tensor) -> Tensor:
        self._devices.append(tensor.device)
        return tensor.cpu() if self.has_values else torch.empty_like(tensor, device="meta")

    def restore(self) -> Any:
        """Return the state with each tensor on its device."""
        devices = iter(self._devices)
        return _with_tensors(self.state, lambda tensor: tensor.to(next(devices)))

    @contextmanager
    def restored_aside(self) -> Iterator[Any]:
        """Restore the state for a short computation whose result goes to the host.

        On a GPU that has a stream of its own, so its copies do not wait for another video's step.
        """
        gpu = next((device for device in self._devices if device.type == "cuda"), None)
        with nullcontext() if gpu is None else torch.cuda.stream(_side_stream(gpu)):
            yield self.restore()


@cache  # each stream keeps the memory that it has used
def _side_stream(device: torch.device) -> Any:
    return torch.cuda.Stream(device)


def _with_tensors(value: Any, change: Callable[[Tensor], Tensor]) -> Any:
    """Return the value with each of its tensors changed, always in the same order."""
    if isinstance(value, Tensor):
        return change(value)
    if type(value) in (tuple, list):
        return type(value)(_with_tensors(part, change) for part in value)
    if isinstance(value, Mapping):
        return {name: _with_tensors(part, change) for name, part in value.items()}
    if is_dataclass(value) and not isinstance(value, type):
        return replace(value, **{part.name: _with_tensors(getattr(value, part.name), change) for part in fields(value)})
    return value
