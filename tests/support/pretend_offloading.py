"""A stand-in for the GPU that `offload: group` needs: diffusers' own hooks run on the CPU, and a weight that they have sent away is NaN.

So a network that computes with a weight which is not on the GPU fails here too. CUDA streams, which only fetch blocks early, are left out.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest
import torch
from diffusers.hooks.group_offloading import ModuleGroup
from torch import Tensor

from aiprod_components.architectures.hf import placement


@contextmanager
def offloading_on_the_cpu() -> Iterator[None]:
    away: dict[Tensor, Tensor] = {}

    def offload(group: Any) -> None:
        for weight in _weights_of(group) - away.keys():
            away[weight], weight.data = weight.data, torch.full_like(weight.data, torch.nan)

    def onload(group: Any) -> None:
        for weight in _weights_of(group) & away.keys():
            weight.data = away.pop(weight)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ModuleGroup, "offload_", offload)
        patch.setattr(ModuleGroup, "onload_", onload)
        without_cuda(patch)
        yield


def without_cuda(patch: pytest.MonkeyPatch) -> None:
    """Let any device take `offload: group`, without streams."""
    offload_blocks, check_device = placement.offload_blocks, placement.check_device
    patch.setattr(placement, "offload_blocks", lambda network, device, in_stream: offload_blocks(network, device, in_stream=False))
    patch.setattr(placement, "check_device", lambda options, device: options.offload != "none" or check_device(options, device))
    for module in ("ltx2.loader", "modular.networks"):
        patch.setattr(f"aiprod_components.architectures.{module}.check_device", placement.check_device)


def _weights_of(group: Any) -> set[Tensor]:
    own = [tensor for module in group.modules for tensor in (*module.parameters(), *module.buffers())]
    return {tensor for tensor in (*own, *group.parameters, *group.buffers) if tensor.is_floating_point()}
