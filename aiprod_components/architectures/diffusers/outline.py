"""Build a diffusers model on the meta device from its configs alone, so that its work and memory can be counted without weights."""

from collections.abc import Collection
from pathlib import Path
from typing import Any, cast

import torch
from torch import Tensor, nn

from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.architectures.hf.outline import as_quantized
from aiprod_components.architectures.hf.weights.conversion import Conversion
from aiprod_components.families.base import Family
from aiprod_components.families.outlined import OutlinedLoras
from aiprod_components.lora.files import Lora


class OutlinedDiffusers(OutlinedLoras, DiffusersFamily):
    """A family whose networks and LoRAs are "outlines": their tensors are on the meta device, with real shapes but no data."""

    def load(self, name: str, *, used_submodule: str | None = None, conversion: Conversion | None = None) -> nn.Module:
        """Return the outline of the network `name`. If its weights are quantized, the outline counts the quantized size."""
        network = as_quantized(self.outline(name), self.quantized_bytes(name))
        if type(network).__name__ == "MochiTransformer3DModel":
            _run_on_the_host(network.get_submodule("rope"))  # it uses autocast, which the meta device does not support
        if type(network).__name__ == "ZImageTransformer2DModel":
            # From diffusers 0.44 on, Z-Image calls autocast inside its layers. Hooks cannot intercept that, so patch torch.
            cast(Any, torch.amp).autocast = _AutocastWithMeta
        return network

    def load_lora(self, file: Path) -> Lora:
        return self._lora_reader.outline(file)

    def tensors(self, name: str, keys: Collection[str]) -> dict[str, Tensor]:
        """Return tensors filled with 1, in place of the stored tensors. `name` is a part of the model, and `keys` are tensor names."""
        shapes = self.shapes(name) if keys else {}
        return {key: torch.ones(shapes[key]) for key in keys}


class _AutocastWithMeta(torch.autocast):
    """A `torch.autocast` that treats the meta device as the CPU. The original raises on meta, even with `enabled=False`."""

    def __init__(self, device_type: str, *args: Any, **kwargs: Any) -> None:
        super().__init__("cpu" if device_type == "meta" else device_type, *args, **kwargs)


def outline(family: DiffusersFamily) -> Family:
    """Return a copy of the family that loads outlines instead of weights."""
    return family.recast(OutlinedDiffusers, options=family.options.outlined())


def _run_on_the_host(layer: nn.Module) -> None:
    """Run a layer on the CPU, and move its results back to the meta device."""

    def move_to_cpu(_: nn.Module, args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[tuple[Any, ...], dict[str, Any]]:
        cpu_args = tuple(arg.cpu() if isinstance(arg, Tensor) else arg for arg in args)
        return cpu_args, kwargs | {"device": torch.device("cpu")}

    layer.register_forward_pre_hook(move_to_cpu, with_kwargs=True)
    layer.register_forward_hook(lambda _, __, outputs: tuple(each.to("meta") for each in outputs))
