"""A family with random weights of RAFT, which are enough to plan and to run the stage."""

from dataclasses import replace
from typing import Any

from aiprod_components.families.base import Family
from aiprod_components.families.components import Component
from aiprod_components.models.configs import RAFT_SMALL, RAFTConfig


def with_flow(family: Family) -> Family:
    unsaved: Any = {"raft": None}
    return replace(family, components={**family.components, "raft": Component(RAFTConfig, RAFT_SMALL)}, replaced_folders=unsaved)
