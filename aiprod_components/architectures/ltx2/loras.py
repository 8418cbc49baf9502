"""Translate LoRA files from LTX-2's names of layers to diffusers' names.

Only names are translated by diffusers. The files are read here, since its loader ignores alphas and factors called `lora_down`.
"""

from collections.abc import Collection
from pathlib import Path
from typing import TYPE_CHECKING, Any

from aiprod_components.architectures.hf.factors import as_adapter
from aiprod_components.errors import CheckpointError
from aiprod_components.models.lora_headers import read_shapes

if TYPE_CHECKING:
    from torch import Tensor


OWN = "diffusion_model."  # the prefix of names that diffusers translates
FACTOR = ".lora_A.weight"
FLAT = "lora_unet_"  # the prefix of names with underscores for dots, as musubi-tuner writes them
TEXT_PROJECTION = "text_embedding_projection."  # official LoRAs also change this, which is computed without LoRAs


def lora_shapes(file: Path, *, known: Collection[str]) -> dict[str, tuple[int, ...]]:
    """Read the shapes of the transformer's weights that a file changes. `known` are diffusers' names of its layers.

    Raises CheckpointError when the file is not a LoRA of the transformer.
    """
    shapes = read_shapes(file)
    return {layer: shapes[module] for layer, module in _layers(shapes, file, known=known).items()}


def lora_factors(file: Path, *, known: Collection[str] = ()) -> "dict[str, Tensor]":
    """Read the factors as diffusers loads them, multiplied by their strength. `known` and errors are those of `lora_shapes`."""
    from aiprod_components.models.lora import read_lora

    factors = read_lora(file).factors
    return as_adapter(factors, _layers(factors, file, known=known))


def _layers(modules: Collection[str], file: Path, *, known: Collection[str]) -> dict[str, str]:
    """Map diffusers' name of each layer to the file's."""
    modules = [module for module in modules if not module.startswith(TEXT_PROJECTION)]
    if not modules:
        raise CheckpointError(f"{file} changes the projection of the text alone, which is made without LoRAs; name one of the transformer")
    if all(module in known for module in modules):  # saves importing diffusers, which takes seconds
        return {module: module for module in modules}
    if any(module.startswith(FLAT) for module in modules):
        return _dotted(modules, file, known=known)
    from diffusers.loaders.lora_pipeline import LTX2LoraLoaderMixin

    named: Any = {f"{OWN}{module}{FACTOR}": module for module in modules}
    translated: Any = LTX2LoraLoaderMixin.lora_state_dict(named)
    return {layer.removeprefix("transformer.").removesuffix(FACTOR): module for layer, module in translated.items()}


def _dotted(modules: Collection[str], file: Path, *, known: Collection[str]) -> dict[str, str]:
    """Map known layers to names with underscores for dots. Raises CheckpointError for others, whose dots cannot be told."""
    layers = {f"{FLAT}{name.replace('.', '_')}": name for name in known}
    if unclear := next((module for module in modules if module not in layers), None):
        raise CheckpointError(
            f"{file} has underscores for dots in the names of its layers, and {unclear} is none of the transformer's; convert it with "
            "musubi-tuner: convert_lora.py --target other"
        )
    return {layers[module]: module for module in modules}
