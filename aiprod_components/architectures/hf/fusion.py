"""Fuse a LoRA permanently into a network's weights, with stochastic rounding where FP8 would otherwise erase it.

A weight from an FP8 file lies exactly on the FP8 grid. If a LoRA changes it by less than half the grid's spacing,
rounding to nearest undoes the change. Stochastic rounding preserves the change on average, but adds more noise.

Weights from other files lie anywhere between two FP8 values. Rounding to nearest already preserves their change on
average, so they need no stochastic rounding.
"""

import zlib
from collections.abc import Callable, Collection
from dataclasses import dataclass

import torch
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.devices.matmul_precision import FULL, matmul_precision
from aiprod_components.kernels.float8 import (
    FP8_DTYPE,
    FP8_MAX,
    dequantize_weight,
    find_scales,
    quantize_weight,
    round_stochastically,
    split_rows,
)
from aiprod_components.lora.weight_changes import LowRank

MIN_PRESERVED_FRACTION = 0.9  # round to nearest if that preserves at least this fraction of the LoRA's change
# The number of weight values that are processed at a time, chosen to fit the CPU's cache. A sample of about this size
# also decides whether a layer is rounded to nearest or stochastically.
CHUNK_VALUES = 2**18


@dataclass(frozen=True)
class Fusion:
    """A LoRA that is to be added to a network's weights.

    `layers` names the layers that the LoRA changes. `read(layer)` returns the low-rank factors for a layer. They are
    added to the weights on `device`. `lora_id` identifies the LoRA's content.
    """

    layers: Collection[str]
    read: Callable[[str], LowRank]
    device: torch.device
    lora_id: str

    @property
    def cache_key(self) -> str:
        """The cache key of the fused weights. It includes the GPU's model name, since GPUs round sums differently."""
        kind = torch.cuda.get_device_name(self.device) if self.device.type == "cuda" else self.device.type
        return f"{self.lora_id} {kind}"

    def fuse(self, layer: str, weight: Tensor) -> Tensor:
        """Return a layer's weight with the LoRA added, in RAM."""
        fused = weight.to(self.device, copy=True)
        with matmul_precision(FULL):  # full FP32, even if the program that calls us has enabled TF32
            fused += self._factors(layer, weight.dtype).delta().to(weight.dtype)
        return fused.cpu()

    def fuse_in_float8(self, layer: str, weight: Float[Tensor, "M K"]) -> tuple[Tensor, Float[Tensor, "M 1"]]:
        """Return a layer's weight with the LoRA added, in FP8 with its row scales, in RAM."""
        # Only a weight from an FP8 file may need stochastic rounding. Checking one row rules out most other weights cheaply.
        if is_on_grid(weight[:1]):
            factors = self._factors(layer, weight.dtype)
            stochastically_rounded = _fuse_if_erased(weight.to(self.device), factors.up, factors.down.double(), name=layer)
            if stochastically_rounded is not None:  # None means that rounding to nearest is good enough
                return stochastically_rounded
        return quantize_weight(self.fuse(layer, weight))

    def _factors(self, layer: str, dtype: torch.dtype) -> LowRank:
        """Return a layer's low-rank factors on `device`, in `dtype`."""
        # `nn.Identity()` is a dummy: `placed` takes a layer, which `LowRank` ignores.
        return self.read(layer).to_device(nn.Identity(), lambda factor: factor.to(self.device, dtype))


def _fuse_if_erased(
    weight: Float[Tensor, "M K"], up: Float[Tensor, "M R"], down: Float[Tensor, "R K"], *, name: str
) -> tuple[Tensor, Float[Tensor, "M 1"]] | None:
    """Return `weight + up @ down` in FP8 with its scales, rounded stochastically.

    Return None if rounding to nearest would preserve the change, or if the weight is not on the FP8 grid.
    """

    def change_of(rows: slice) -> Tensor:
        # In float32 the rounding errors depend on the processor and its threads, and replicas would round some weights differently.
        return (up[rows].double() @ down).float()

    parts = split_rows(weight, numbers=CHUNK_VALUES)
    sample = slice(None, None, len(parts))
    some = weight[sample]
    change = change_of(sample)
    nearest = dequantize_weight(*quantize_weight(some + change.to(some.dtype)), torch.float32)
    is_erased = preserved_fraction(some, change, nearest) < MIN_PRESERVED_FRACTION
    if not is_erased or not all(is_on_grid(weight[rows]) for rows in parts):
        return None
    fused = torch.empty(weight.shape, dtype=FP8_DTYPE)
    scale = torch.empty(len(weight), 1, dtype=torch.float32)
    for rows in parts:
        seed = zlib.crc32(f"{name}.{rows.start}".encode())
        fused[rows], scale[rows] = _add_on_grid(weight[rows], change_of(rows), seed=seed)
    return fused, scale


def _add_on_grid(weight: Float[Tensor, "M K"], change: Float[Tensor, "M K"], *, seed: int) -> tuple[Tensor, Float[Tensor, "M 1"]]:
    """Round the sum stochastically to the weight's own grid, where most numbers stay as they are."""
    scale, _ = find_scales(weight)
    summed = (weight / scale).to(FP8_DTYPE).float() + change / scale
    # A power of two brings a row that has grown back into float8's range, and keeps the grid.
    excess = summed.abs().amax(dim=1, keepdim=True) / FP8_MAX
    factor = torch.exp2(torch.frexp(excess).exponent.float())
    return round_stochastically(summed / factor, seed=seed), scale * factor


def is_on_grid(weight: Float[Tensor, "M K"]) -> bool:
    """Return whether every row of a weight was float8 before, with or without a scale."""
    _, fits = find_scales(weight)
    return bool(fits.all())


def preserved_fraction(weight: Float[Tensor, "M K"], change: Float[Tensor, "M K"], fused: Float[Tensor, "M K"]) -> float:
    """Return how far `fused` has moved from `weight` in the direction of `change`: 1 is all the way. A change of zero gives NaN."""
    moved = fused.float() - weight.float()
    return float((moved * change).sum(dtype=torch.float64) / change.square().sum(dtype=torch.float64))
