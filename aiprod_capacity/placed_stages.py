"""a serve config -> its stages on GPUs, with the weights that the headers of their files tell -> those that share a card"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from aiprod_capacity.cards import OFFLOADED
from aiprod_components.families.base import Family
from aiprod_components.families.options import FLOAT8, GROUP, PRODUCTS
from aiprod_components.stages import stages_of
from deployments.config.defaults import FAMILY_BUILDER
from deployments.config.serve_config import applications_of

BYTES = 2  # of a weight in bfloat16


@dataclass(frozen=True)
class PlacedStage:
    """A stage with GPUs. `weights` are bytes, in bfloat16 or float8; `resident` is the share of them that is on the card at a time.

    `gpus` is what a replica asks for, and `replicas` how many may share a card. `ranks` share the work of one replica.
    `is_certain`: whether it starts with the server and keeps all its weights on the card.
    """

    family: str
    stage: str
    weights: float
    resident: float
    gpus: float
    replicas: int
    ranks: int
    is_certain: bool

    @property
    def name(self) -> str:
        return f"{self.family}.{self.stage}"


Group = Sequence[PlacedStage]  # on one card


def describe_group(group: Group) -> str:
    """Name the stages of a group for a message."""
    return ", ".join(each.name for each in group) + (" together" if len(group) > 1 else "")


def find_placed_stages(config: Mapping[str, Any], families: Sequence[Family]) -> list[PlacedStage]:
    """Return the stages of a checked config that ask for a GPU and have weights."""
    placed: list[PlacedStage] = []
    for application in applications_of(FAMILY_BUILDER, config):
        args = application["args"]
        family = next(each for each in families if each.name == args["name"])
        shares = family.float8_shares if args.get("precision") in (FLOAT8, PRODUCTS) else {}
        offloaded = OFFLOADED if args.get("offload") == GROUP else {}
        for deployment in application.get("deployments") or ():
            stage, gpus = deployment["name"], float((deployment.get("ray_actor_options") or {}).get("num_gpus") or 0)
            if not gpus or stage not in stages_of(family) or stage in family.missing_weights:
                continue
            is_scaled = deployment.get("num_replicas") == "auto" or bool(deployment.get("autoscaling_config"))
            placed.append(
                PlacedStage(
                    family.name,
                    stage,
                    weights=weight_bytes(family, stage) * shares.get(stage, 1),
                    resident=offloaded.get(stage, 1),
                    gpus=gpus,
                    replicas=1 if is_scaled else max(min(deployment.get("num_replicas") or 1, int(1 / gpus)), 1),
                    ranks=len(deployment.get("placement_group_bundles") or ()) or 1,
                    is_certain=not is_scaled and not offloaded,
                )
            )
    return placed


def certain_groups(placed: Sequence[PlacedStage], *, cards: int) -> list[list[PlacedStage]]:
    """Return the stages that share a card wherever Ray puts them: all on a single card, and each by itself on several."""
    certain = [each for each in placed if each.is_certain]
    return [certain] if certain and cards == 1 else [[each] for each in certain]


def likely_groups(placed: Sequence[PlacedStage]) -> list[list[PlacedStage]]:
    """Return the stages that share a card as Ray packs them: all fractions of a GPU where they fit into one, else each by itself."""
    sharing = [each for each in placed if each.gpus < 1]
    if not sharing or round(sum(each.gpus * each.replicas for each in sharing), 4) > 1:
        return [[each] for each in placed]
    return [sharing, *([each] for each in placed if each not in sharing)]


def weight_bytes(family: Family, stage: str) -> int:
    """Add up a stage's weights in bfloat16, unless they are quantized, by the headers of its files."""
    networks = [name for name in family.networks_of(stage) if family.has(name)]
    return sum(
        family.quantized_bytes(name) or BYTES * sum(map(math.prod, family.describe(name, family.weights).shapes.values()))
        for name in networks
    )
