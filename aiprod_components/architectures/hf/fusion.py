"""Fuse a LoRA for good; with stochastic rounding into the layers where storage in float8 would erase it.

A weight that is a float8 number already returns to that number when a change below half the spacing is added and the sum is rounded to the
nearest. Other weights lie anywhere between two float8 numbers: nearest rounding keeps their change in the mean, and adds less noise.
"""

import zlib
from collections.abc import Mapping
from functools import partial
from typing import Any

import torch
from jaxtyping import Float
from torch import Tensor

from aiprod_components.architectures.hf.placement import stays_wide
from aiprod_components.kernels.float8 import NARROW, round_stochastically
from aiprod_components.models.weight_changes import LowRank

ENOUGH_KEPT = 0.9  # of a change; where nearest rounding keeps this share, its lower noise counts for more
PART = 2**18  # numbers at a time, which stay in the processor's cache; so many also decide how a layer is rounded


@torch.no_grad()
def fuse_for_good(transformer: Any, factors: Mapping[str, LowRank], *, is_narrowed: bool) -> None:
    """Add factors to the weights. `is_narrowed`: these will be stored in float8, without a scale."""
    for name, stored in factors.items():
        layer = transformer.get_submodule(name)
        weight, pair = layer.weight, stored.placed(layer, partial(Tensor.to, dtype=layer.weight.dtype))
        may_erase = is_narrowed and not stays_wide(transformer, name) and is_on_grid(weight[0])  # one row tells most weights apart
        if not (may_erase and _fuse_if_erased(weight, pair.up, pair.down.double(), name=name)):
            weight += pair.delta().to(weight.dtype)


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
