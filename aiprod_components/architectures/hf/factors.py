"""Give the factors of a LoRA the names by which diffusers loads them."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from torch import Tensor

    from aiprod_components.models.lora import LowRank


def as_adapter(factors: "Mapping[str, LowRank]", layers: Mapping[str, str]) -> "dict[str, Tensor]":
    """Return factors as diffusers loads them, multiplied by their strength. `layers` maps diffusers' names to those in `factors`."""
    tensors = dict[str, Any]()
    for layer, module in layers.items():
        pair = factors[module]
        tensors[f"transformer.{layer}.lora_A.weight"] = pair.down
        tensors[f"transformer.{layer}.lora_B.weight"] = pair.up if pair.strength == 1 else pair.up.float() * pair.strength
    return tensors
