"""Translate LoRA files from LTX-2's names of layers to diffusers' names.

Only names are translated by diffusers. The files are read here, since its loader ignores alphas and factors called `lora_down`.
"""

from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

from aiprod_components.errors import CheckpointError

OWN = "diffusion_model."  # the prefix of names that diffusers translates
FACTOR = ".lora_A.weight"
FLAT = "lora_unet_"  # the prefix of names with underscores for dots, as musubi-tuner writes them
TEXT_PROJECTION = "text_embedding_projection."  # official LoRAs also change this, which is computed without LoRAs


def name_layers(modules: Collection[str], *, file: Path, known: Collection[str]) -> Mapping[str, str | None]:
    """Return diffusers' name of each layer of a file, or None for one that is skipped. `known` are those of the transformer's layers."""
    layers = _layers([module for module in modules if not module.startswith(TEXT_PROJECTION)], file, known=known)
    return dict.fromkeys(modules) | {module: layer for layer, module in layers.items()}


def _layers(modules: Collection[str], file: Path, *, known: Collection[str]) -> dict[str, str]:
    """Map diffusers' name of each layer to the file's."""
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
