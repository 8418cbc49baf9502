"""Pack a stage's result (latents, embeds) for Ray's object store, and unpack it in the next stage.

An `Envelope` holds the raw bytes of the result's tensors, their shapes and dtypes, and the
receipts (timings) of the steps that made the result. `Envelope.of` packs a value, and `Envelope.open` unpacks it.

Ray would send a tensor through torch's own pickling, which copies it twice. Raw bytes bypass the pickle stream (as
out-of-band buffers of pickle protocol 5), which is six times as fast.

Received bytes lie in the object store's shared memory, but look writable. An in-place operation by one stage would
change what the next stage reads. So `open` is the only access to the bytes, and it copies them. The exception is a
class that says `is_read_only`, such as raw frames, whose hundreds of megabytes would fill each reader's memory.

torch is imported only inside the functions that handle a tensor. The dispatcher must not load torch, but it uses this
module to open envelopes that contain no tensor, such as a job's final result.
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
LARGE_BYTES = 1_000_000  # a smaller result is copied in the event loop, which is faster than waking a thread


@dataclass(frozen=True)
class TensorBytes:
    """Holds a CPU tensor's bytes in the order that they have in memory.

    That order is preserved, because kernels choose their order of summation by the strides, and so round differently.
    """

    dtype: "torch.dtype"
    shape: tuple[int, ...]
    order: tuple[int, ...]  # the dimensions, sorted from the largest stride to the smallest
    data: Any  # anything with the buffer protocol

    @classmethod
    def of(cls, tensor: "Tensor") -> "TensorBytes":
        import torch

        order = tuple(sorted(range(tensor.ndim), key=tensor.stride, reverse=True))
        dense = tensor.detach().permute(order).contiguous()
        return cls(tensor.dtype, tuple(tensor.shape), order, dense.reshape(-1).view(torch.uint8).numpy())

    def copy(self) -> "Tensor":
        """Return a copy as a tensor. torch allocates its memory, so it has torch's usual alignment."""
        import torch

        dense = torch.empty([self.shape[dim] for dim in self.order], dtype=self.dtype)
        self.write_to(dense.reshape(-1).view(torch.uint8).numpy())
        return dense.permute(np.argsort(self.order).tolist())

    def view(self) -> "Tensor":
        """Return a tensor that shares the bytes. Nobody may write to it."""
        import torch

        dense = torch.from_dlpack(np.frombuffer(self.data, dtype=np.uint8)).view(self.dtype)
        return dense.view([self.shape[dim] for dim in self.order]).permute(np.argsort(self.order).tolist())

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
class Envelope:
    """Carries a value from one stage to the next.

    `kind` is the value's class, and `parts` are its fields, with each tensor as `TensorBytes`.
    `receipts` are those of all steps that led to the value, so a job's last result has the timings of all its steps.
    `unsent` are the reports of short steps. They reach the dispatcher with a later report, or with the job's last result.
    """

    kind: type
    parts: dict[str, Any]
    receipts: tuple[StepReceipt, ...]
    sealed_at: float = field(default_factory=time.time)
    unsent: "tuple[Report, ...]" = ()

    @classmethod
    def of(cls, value: Any, *, receipts: tuple[StepReceipt, ...]) -> "Envelope":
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
        """Return the value, with copies of its tensors unless its class is read-only."""
        as_tensor = TensorBytes.view if getattr(self.kind, "is_read_only", False) else TensorBytes.copy
        return self.kind(**{name: as_tensor(part) if isinstance(part, TensorBytes) else part for name, part in self.parts.items()})

    def __reduce__(self) -> tuple[Any, ...]:
        return _read, (SCHEMA, self.kind, self.parts, self.receipts, self.sealed_at, self.unsent)


def merge_receipts(sources: Iterable[Envelope]) -> tuple[StepReceipt, ...]:
    """Return the receipts of all sources in order, each step's once."""
    return tuple({receipt["step"]: receipt for source in sources for receipt in source.receipts}.values())


def is_small(value: Any) -> bool:
    """Return whether a value that is to be sealed has at most LARGE_BYTES of tensors."""
    if isinstance(value, str):
        return True
    parts = (getattr(value, f.name) for f in fields(value))
    return sum(part.nbytes for part in parts if _is_tensor(part)) <= LARGE_BYTES


def _is_tensor(part: Any) -> bool:
    """Return whether this is a tensor, without importing torch. If torch was never imported, no tensor can exist."""
    torch = sys.modules.get("torch")
    return torch is not None and isinstance(part, torch.Tensor)


def _read(schema: int, *content: Any) -> Envelope:
    if schema != SCHEMA:
        raise ValueError(f"a stage sent envelope schema {schema} and this one reads {SCHEMA}; deploy one version of AIPROD everywhere")
    return Envelope(*content)
