"""Pack a stage's result (latents, embeds) for Ray's object store, and unpack it in the next stage.

A packed result is "sealed": raw tensor bytes, their description, and the receipts (timings) of the steps that made it.

Ray sends a tensor through torch's own pickling, which copies it twice; raw buffers go out of band, six times as fast. What arrives
maps shared memory that looks writable: an in-place operation of one consumer would change what the next one reads. So `open`, which
copies, is the only access to the bytes. torch is imported where there is a tensor: the dispatcher opens envelopes without any.
"""

import math
import pickle
import sys
import time
from collections.abc import Iterable
from dataclasses import dataclass, field, fields
from typing import TYPE_CHECKING, Any

import numpy as np

from deployments.jobs.records import StepReceipt

if TYPE_CHECKING:
    import torch
    from torch import Tensor

    from deployments.messages.orders import Report

# Version of the message format: replicas of two versions meet during a rolling update, and must refuse what they cannot read.
SCHEMA = 5
LARGE_BYTES = 1_000_000  # smaller tensors are copied inline, which is faster than waking a thread


@dataclass(frozen=True)
class TensorBytes:
    """Holds a CPU tensor's bytes in their memory layout. The layout matters: kernels choose their order of summation by it."""

    dtype: "torch.dtype"
    shape: tuple[int, ...]
    order: tuple[int, ...]  # dimensions from the slowest to the fastest
    data: Any  # anything with the buffer protocol

    @classmethod
    def of(cls, tensor: "Tensor") -> "TensorBytes":
        import torch

        order = tuple(sorted(range(tensor.ndim), key=tensor.stride, reverse=True))
        dense = tensor.detach().permute(order).contiguous()
        return cls(tensor.dtype, tuple(tensor.shape), order, dense.reshape(-1).view(torch.uint8).numpy())

    def copy(self) -> "Tensor":
        """Return a new tensor, aligned as torch aligns."""
        import torch

        dense = torch.empty([self.shape[dim] for dim in self.order], dtype=self.dtype)
        self.write_to(dense.reshape(-1).view(torch.uint8).numpy())
        return dense.permute(tuple(np.argsort(self.order)))

    def write_to(self, target: Any) -> None:
        """Write the bytes into an array of the same size."""
        target[:] = np.frombuffer(self.data, dtype=np.uint8)

    @property
    def nbytes(self) -> int:
        return math.prod(self.shape) * self.dtype.itemsize

    def __reduce_ex__(self, protocol: Any) -> tuple[Any, ...]:
        data = pickle.PickleBuffer(self.data) if protocol >= 5 else bytes(self.data)
        return TensorBytes, (self.dtype, self.shape, self.order, data)


@dataclass(frozen=True)
class Sealed:
    """A value on its way from one stage to the next, with the receipts of all steps that led to it: the last result tells all times.

    `unsent` are reports of short steps, which reach the dispatcher with a later report or with the last result.
    """

    kind: type
    parts: dict[str, Any]
    receipts: tuple[StepReceipt, ...]
    sealed_at: float = field(default_factory=time.time)
    unsent: "tuple[Report, ...]" = ()

    @classmethod
    def of(cls, value: Any, *, receipts: tuple[StepReceipt, ...]) -> "Sealed":
        """Seal a text, or a dataclass whose tensors are on the CPU and directly in its fields."""
        if isinstance(value, str):
            return cls(str, {"object": value}, receipts)  # by the name of `str`'s parameter, so that `open` makes it like the others
        parts = {f.name: getattr(value, f.name) for f in fields(value)}
        return cls(type(value), {name: TensorBytes.of(part) if _is_tensor(part) else part for name, part in parts.items()}, receipts)

    @property
    def nbytes(self) -> int:
        """The size of its tensors and texts."""
        sizes = (
            part.nbytes if isinstance(part, TensorBytes) else len(part.encode())
            for part in self.parts.values()
            if isinstance(part, TensorBytes | str)
        )
        return sum(sizes)

    def open(self) -> Any:
        """Return the value, with copies of its tensors."""
        return self.kind(**{name: part.copy() if isinstance(part, TensorBytes) else part for name, part in self.parts.items()})

    def __reduce__(self) -> tuple[Any, ...]:
        return _read, (SCHEMA, self.kind, self.parts, self.receipts, self.sealed_at, self.unsent)


def merge_receipts(sources: Iterable[Sealed]) -> tuple[StepReceipt, ...]:
    """Return the receipts of all sources in order, each step's once."""
    return tuple({receipt["step"]: receipt for source in sources for receipt in source.receipts}.values())


def is_small(value: Any) -> bool:
    """Return whether a value that is to be sealed has at most LARGE_BYTES of tensors."""
    return isinstance(value, str) or sum(part.nbytes for f in fields(value) if _is_tensor(part := getattr(value, f.name))) <= LARGE_BYTES


def _is_tensor(part: Any) -> bool:
    """Without importing torch: where nobody has, there is no tensor."""
    torch = sys.modules.get("torch")
    return torch is not None and isinstance(part, torch.Tensor)


def _read(schema: int, *content: Any) -> Sealed:
    if schema != SCHEMA:
        raise ValueError(f"a stage sent envelope schema {schema} and this one reads {SCHEMA}; deploy one version of AIPROD everywhere")
    return Sealed(*content)
