"""A model of diffusers on the meta device, with the configs of its folder."""

import torch
from torch import nn

from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.architectures.hf.outline import build_network
from aiprod_components.families.base import Family


class OutlinedDiffusers(DiffusersFamily):
    def load(self, name: str) -> nn.Module:
        with torch.device("meta"):
            return build_network(*self.parts[name], folder=self.part(name), dtype=self.dtype_of(name))


def outline(family: DiffusersFamily) -> Family:
    return family.recast(OutlinedDiffusers, options=family.options.outlined())
