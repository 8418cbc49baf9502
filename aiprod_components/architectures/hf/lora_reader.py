"""Read LoRA files whose layers are named as in diffusers, or as in the model's original code.

Files with any other naming are converted by diffusers' own LoRA loader, which takes seconds to import.
"""

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any

from aiprod_components.architectures.hf.original_names import NO_OTHER_NAMES, OriginalNames
from aiprod_components.errors import CheckpointError
from aiprod_components.lora.headers import (
    KEY,
    ROLES,
    SCALAR_ROLES,
    Layout,
    Shapes,
    layout_of,
    read_alphas,
    read_layout,
)
from aiprod_components.lora.layers import LayerNames
from aiprod_components.models.tensor_file import TensorFile

if TYPE_CHECKING:
    from torch import Tensor

    from aiprod_components.lora.files import Lora

# A LoRA stores the change of a weight as the product of two factors, "down" (A) and "up" (B). This matches a factor's
# key in any common spelling. The group `down` is set only for a down factor.
FACTOR_KEY = re.compile(r"\.((?P<down>lora_A|lora_down|down)|lora_B|lora_up|up)(\.default)?\.weight$")


@dataclass(frozen=True)
class LibraryLoraReader:
    """Reads LoRAs for one transformer. Its methods raise CheckpointError.

    `layer_shapes` maps the names of the transformer's weights to their shapes.
    `loader` is the name of diffusers' LoRA loader class for this transformer.
    `original_names` maps diffusers' layer names to the names in the model's original code.
    """

    layer_shapes: Shapes
    loader: str | None
    original_names: OriginalNames = NO_OTHER_NAMES

    def layout(self, file: Path) -> Layout:
        """Return which layers the file changes, and which of its tensors are skipped, without reading any weights."""
        if (direct := self._direct(file)) is not None:  # the file's names need no conversion by diffusers
            return direct
        # Let diffusers convert small dummy tensors, to learn the new names.
        dummies = _dummy_tensors(file)
        layout = self._convert_with_diffusers(file, dummies)[0]
        # A role is a kind of tensor, such as a down factor or an alpha. diffusers' conversion drops some roles, such
        # as DoRA's magnitudes. Report the tensors of those roles as skipped.
        used_roles = {*SCALAR_ROLES, *(role for layer in layout.layers.values() for role in layer.keys)}
        # `KEY` finds the suffix of any tensor's key, such as `lora_A`. `ROLES` maps that suffix to its role.
        matches = {key: KEY.fullmatch(key) for key in dummies}
        dropped = [key for key, match in matches.items() if match and ROLES[match["role"]] not in used_roles]
        return replace(layout, skipped=(*layout.skipped, *dropped))

    def load(self, file: Path) -> "Lora":
        from aiprod_components.lora.files import build_lora

        stored = TensorFile(file)
        alphas = read_alphas(stored)
        if (direct := self._direct(file)) is not None:
            return build_lora(direct, stored.read, alphas, file)
        layout, tensors = self._convert_with_diffusers(file, stored.read_all())
        # Alphas scale the layers' changes. If the file stores them as tensors (`alphas.own`), diffusers' loader has
        # applied them already, so pass on none. The loader ignores alphas from other sources, so pass those on.
        return build_lora(layout, tensors.__getitem__, replace(alphas, own={}, patterns={}, common=None) if alphas.own else alphas, file)

    def outline(self, file: Path) -> "Lora":
        """Return a LoRA with the file's shapes but no data, reading only its header."""
        from aiprod_components.lora.files import placeholder_lora, placeholder_tensors

        tensors = placeholder_tensors(file)
        if (direct := self._direct(file)) is not None:
            return placeholder_lora(direct, tensors, file)
        return placeholder_lora(*self._convert_with_diffusers(file, tensors), file)

    def _direct(self, file: Path) -> Layout | None:
        """Return the layout of a file that needs no translation by diffusers."""
        with suppress(CheckpointError):
            layout = self.original_names.translate(
                read_layout(file, self._names), layer_shapes=self.layer_shapes, file_shapes=TensorFile(file).shapes
            )
            return layout if layout.layers.keys() <= self.layer_shapes.keys() else None
        return None

    @cached_property
    def _names(self) -> LayerNames:
        return LayerNames(self.layer_shapes, {own: own for own in self.original_names.layers(self.layer_shapes)})

    def _convert_with_diffusers(self, file: Path, tensors: "Mapping[str, Tensor]") -> "tuple[Layout, Mapping[str, Tensor]]":
        if self.loader is None:
            raise CheckpointError(f"{file} does not name this model's layers as diffusers does; name a LoRA that was trained on it")
        convert: Any = getattr(import_module("diffusers.loaders.lora_pipeline"), self.loader).lora_state_dict
        try:
            converted: dict[str, Any] = convert(dict(tensors))
        except Exception as error:  # it raises anything for names that it does not expect
            raise CheckpointError(
                f"{file} is no LoRA that diffusers reads for this model ({type(error).__name__}: {str(error)[:200]}); "
                "name one that was trained on it"
            ) from error
        return layout_of({key: tuple(tensor.shape) for key, tensor in converted.items()}, file, self._names), converted


def _dummy_tensors(file: Path) -> "dict[str, Tensor]":
    """Return tensors that are converted like the file's, with factors of rank 1."""
    import torch

    found = dict[str, Any]()
    for key, stored in TensorFile(file).shapes.items():
        shape = list(stored)
        if len(shape) > 1 and (factor := FACTOR_KEY.search(key)):
            shape[0 if factor["down"] else 1] = 1
        found[key] = torch.ones(shape)
    return found
