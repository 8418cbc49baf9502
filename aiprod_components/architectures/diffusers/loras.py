"""Read LoRAs of diffusers' models, in every format that diffusers converts for their pipeline.

Files with diffusers' own names of layers are read here, alphas included, and without importing diffusers.
"""

import re
from collections.abc import Collection, Mapping
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any

from aiprod_components.architectures.hf.factors import as_adapter
from aiprod_components.errors import CheckpointError
from aiprod_components.models.lora_headers import open_lora, read_shapes

if TYPE_CHECKING:
    from torch import Tensor

TEXT = "text_encoder"  # some LoRAs also change it, and it computes without
DOWN, UP = ".lora_A.weight", ".lora_B.weight"
FACTOR = re.compile(r"\.((?P<down>lora_A|lora_down|down)|lora_B|lora_up|up)(\.default)?\.weight$")


def lora_shapes(file: Path, *, loader: str, known: Collection[str]) -> dict[str, tuple[int, ...]]:
    """Read the shapes of the transformer's weights that a file changes. `known` are diffusers' names of its layers.

    `loader` is diffusers' class for LoRAs of the model. Raises CheckpointError when that cannot read the file.
    """
    if (layers := _own_layers(file, known=known)) is not None:
        return layers
    converted = _convert(file, _outline(file), loader=loader)
    modules = [key.removesuffix(DOWN) for key in converted if key.endswith(DOWN)]
    pairs = {module: (converted[f"{module}{UP}"], converted[f"{module}{DOWN}"]) for module in modules if f"{module}{UP}" in converted}
    return {module.removeprefix("transformer."): (up.shape[0], *down.shape[1:]) for module, (up, down) in pairs.items()}


def lora_factors(file: Path, *, loader: str, known: Collection[str]) -> "dict[str, Tensor]":
    """Read the factors as diffusers loads them. Arguments and errors are those of `lora_shapes`."""
    from aiprod_components.models.lora import check_finite, read_lora

    if (layers := _own_layers(file, known=known)) is not None:
        return as_adapter(read_lora(file).factors, {layer: layer for layer in layers})
    with open_lora(file, framework="pt") as tensors:
        factors = _convert(file, {key: tensors.get_tensor(key) for key in tensors.keys()}, loader=loader)  # noqa: SIM118
    check_finite(factors, file)
    return factors


def _own_layers(file: Path, *, known: Collection[str]) -> dict[str, tuple[int, ...]] | None:
    """Return the shapes of what a file changes in the transformer, or None when its names are not diffusers' own."""
    try:
        shapes = {name: shape for name, shape in read_shapes(file).items() if not name.startswith(TEXT)}
    except CheckpointError:  # diffusers knows more formats
        return None
    return shapes if shapes and all(name in known for name in shapes) else None


def _outline(file: Path) -> "dict[str, Tensor]":
    """Return tensors that are converted like the file's, with factors of rank 1."""
    import torch

    found = dict[str, Any]()
    with open_lora(file) as tensors:
        for key in tensors.keys():  # noqa: SIM118
            shape = list(tensors.get_slice(key).get_shape())
            if len(shape) > 1 and (factor := FACTOR.search(key)):
                shape[0 if factor["down"] else 1] = 1
            found[key] = torch.ones(shape)
    return found


def _convert(file: Path, tensors: "Mapping[str, Tensor]", *, loader: str) -> "dict[str, Tensor]":
    convert: Any = getattr(import_module("diffusers.loaders.lora_pipeline"), loader).lora_state_dict
    try:
        converted: dict[str, Any] = convert(dict(tensors))
    except Exception as error:  # it raises anything for names that it does not expect
        raise CheckpointError(
            f"{file} is no LoRA that diffusers reads for this model ({type(error).__name__}: {str(error)[:200]}); "
            "name one that was trained on it"
        ) from error
    found = {key: tensor for key, tensor in converted.items() if not key.startswith(TEXT)}
    if other := next((key for key in found if ".lora_" not in key or not key.startswith("transformer.")), None):
        raise CheckpointError(f"{file} contains {other!r}, which is no LoRA factor of the transformer; save the LoRA alone")
    if not found:
        raise CheckpointError(f"{file} changes nothing in the transformer, and only that takes LoRAs")
    return found
