"""Add up the bytes of a stage's weights without loading them."""

from collections.abc import Mapping

from aiprod_components.families.base import Family
from aiprod_components.families.options import FLOAT8, GROUP, PRODUCTS
from aiprod_components.stage_table import OFFLOADED

BYTES = 2  # of a weight in bfloat16


def weight_bytes(family: Family, stage: str) -> int:
    """Add up a stage's weights in bfloat16, unless they are quantized."""
    networks = [name for name in family.networks_of(stage) if family.has(name)]
    return sum(family.quantized_bytes(name) or BYTES * family.count_weights(name) for name in networks)


def stored_shares(family: Family) -> Mapping[str, float]:
    """Return the share of its bytes in bfloat16 that each stage stores in the family's precision. Stages that store all are left out."""
    return family.float8_shares if getattr(family.options, "precision", None) in (FLOAT8, PRODUCTS) else {}


def resident_shares(family: Family) -> Mapping[str, float]:
    """Return the share of its weights that each offloaded stage has on the card at a time."""
    return OFFLOADED if getattr(family.options, "offload", None) == GROUP else {}


def resident_bytes(family: Family, stage: str) -> float:
    """Return about how many bytes of weights a stage has on its card, with the family's options."""
    if stage in family.missing_weights or stage not in family.architecture.stages:
        return 0.0
    stored = 2.0 if family.options.dtype_name == "float32" else stored_shares(family).get(stage, 1.0)
    return weight_bytes(family, stage) * stored * resident_shares(family).get(stage, 1)
