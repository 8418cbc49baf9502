"""Fuse a LoRA for good; with stochastic rounding into the layers where storage in float8 would erase it.

A weight that is a float8 number already returns to that number when a change below half the spacing is added and the sum is rounded to the
nearest. Other weights lie anywhere between two float8 numbers: nearest rounding keeps their change in the mean, and adds less noise.
"""

import zlib
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import torch
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.kernels.float8 import NARROW, round_stochastically
from aiprod_components.models.weight_changes import LowRank

ENOUGH_KEPT = 0.9  # of a change; where nearest rounding keeps this share, its lower noise counts for more
PART = 2**18  # numbers at a time, which stay in the processor's cache; so many also decide how a layer is rounded


@dataclass(frozen=True)
class Fusion:
    """A LoRA to fuse on a device. `read` gives the factors of one of its `layers`, and `lora` names its content."""

    layers: Collection[str]
    read: Callable[[str], LowRank]
    device: torch.device
    lora: str

    @property
    def origin(self) -> str:
        """What fused weights depend on. Each kind of device sums in its own order."""
        kind = torch.cuda.get_device_name(self.device) if self.device.type == "cuda" else self.device.type
        return f"{self.lora} {kind}"

    def fuse(self, layer: str, weight: Tensor, *, is_narrowed: bool) -> Tensor:
        """Return a layer's weight with its change, in main memory. `is_narrowed`: it will be stored in float8, without a scale."""
        may_erase = is_narrowed and is_on_grid(weight[0])  # one row tells most weights apart
        fused = weight.to(self.device, copy=True)
        pair = self.read(layer).placed(nn.Identity(), lambda factor: factor.to(self.device, weight.dtype))
        if not (may_erase and _fuse_if_erased(fused, pair.up, pair.down.double(), name=layer)):
            with _exact_products():
                fused += pair.delta().to(weight.dtype)
        return fused.cpu()


@contextmanager
def _exact_products() -> Iterator[None]:
    """Multiply in float32, also where another stage of the process has chosen TF32."""
    before = torch.get_float32_matmul_precision()
    torch.set_float32_matmul_precision("highest")
    try:
        yield
    finally:
        torch.set_float32_matmul_precision(before)


def _fuse_if_erased(weight: Float[Tensor, "M K"], up: Float[Tensor, "M R"], down: Float[Tensor, "R K"], *, name: str) -> bool:
    def change_of(rows: slice) -> Tensor:
        # In float32 the last bits depend on the processor and its threads, and replicas would round some weights differently.
        return (up[rows].double() @ down).float()

    count = max(PART // weight.shape[1], 1)
    parts = [slice(first, first + count) for first in range(0, len(weight), count)]
    sample = slice(None, None, len(parts))
    some, change = weight[sample], change_of(sample)
    is_erased = kept_share(some, change, (some + change.to(some.dtype)).to(NARROW)) < ENOUGH_KEPT
    if not is_erased or not all(is_on_grid(weight[rows]) for rows in parts):
        return False
    for rows in parts:
        weight[rows] = round_stochastically(weight[rows] + change_of(rows), seed=zlib.crc32(f"{name}.{rows.start}".encode()))
    return True


def is_on_grid(weight: Tensor) -> bool:
    """Return whether float8 holds every number of a weight exactly."""
    return torch.equal(weight.to(NARROW).to(weight.dtype), weight)


def kept_share(weight: Float[Tensor, "M K"], change: Float[Tensor, "M K"], fused: Float[Tensor, "M K"]) -> float:
    """Return how far `fused` has moved from `weight` in the direction of `change`: 1 is all the way. A change of zero gives NaN."""
    moved = fused.float() - weight.float()
    return float((moved * change).sum(dtype=torch.float64) / change.square().sum(dtype=torch.float64))
