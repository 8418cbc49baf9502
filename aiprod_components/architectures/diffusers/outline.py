"""A model of diffusers on the meta device, with the configs of its folder."""

from collections.abc import Collection

import torch
from torch import Tensor, nn

from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.families.base import Family


class OutlinedDiffusers(DiffusersFamily):
    def load(self, name: str, *, used: str | None = None) -> nn.Module:
        return self.outline(name)

    def tensors(self, name: str, keys: Collection[str]) -> dict[str, Tensor]:
        return {key: torch.ones(self.shapes(name)[key]) for key in keys}


def outline(family: DiffusersFamily) -> Family:
    return family.recast(OutlinedDiffusers, options=family.options.outlined())
