"""Read LoRAs of diffusers' models layer by layer: in diffusers' names, in Wan's own, and in either with underscores for dots.

Files in other names, whose layers may have to be split, are translated by diffusers' loader for the model. Importing that takes seconds.
"""

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any

from aiprod_components.errors import CheckpointError
from aiprod_components.models.lora_headers import (
    KEY,
    ROLES,
    Layout,
    Shapes,
    layout_of,
    misfit,
    open_lora,
    read_alphas,
    read_layout,
    shapes_in,
)

if TYPE_CHECKING:
    from torch import Tensor

    from aiprod_components.models.lora import Lora

FACTOR = re.compile(r"\.((?P<down>lora_A|lora_down|down)|lora_B|lora_up|up)(\.default)?\.weight$")
FLAT = re.compile(r"^(lora_unet|lora_transformer|lycoris)_+")  # before names with underscores for dots
TEXT = r"^(text_encoder|lora_te)"  # some LoRAs also change it, and it computes without
WAN_LOADERS = ("WanLoraLoaderMixin", "SkyReelsV2LoraLoaderMixin")
# The layers in which the versions of Wan differ. People use the LoRAs of one with another.
OF_SOME_WANS = r"[kv]_img|img_emb|add_[kv]_proj|norm_added|image_embedder|^vace|^patch_embedding"
# Parts of diffusers' names -> those of Wan's own, in the order in which they are replaced.
WAN_NAMES = {
    r"^condition_embedder\.(time|text)_embedder\.linear_1": r"\1_embedding.0",
    r"^condition_embedder\.(time|text)_embedder\.linear_2": r"\1_embedding.2",
    r"^condition_embedder\.time_proj": "time_projection.1",
    r"^condition_embedder\.image_embedder\.": "img_emb.proj.",
    r"(?<=proj\.)norm1": "0",
    r"(?<=proj\.)ff\.net\.0\.proj": "1",
    r"(?<=proj\.)ff\.net\.2": "3",
    r"(?<=proj\.)norm2": "4",
    r"^proj_out": "head.head",
    r"^scale_shift_table": "head.modulation",
    r"scale_shift_table": "modulation",
    r"attn1": "self_attn",
    r"attn2": "cross_attn",
    r"to_out\.0": "o",
    r"to_([qkv])": r"\1",
    r"add_([kv])_proj": r"\1_img",
    r"norm_added_k": "norm_k_img",
    r"net\.(\d)(\.proj)?": r"\1",
    r"norm2": "norm3",
    r"proj_in": "before_proj",
    r"proj_out": "after_proj",
}


def wan_name(name: str) -> str:
    """Return Wan's own name of one of diffusers' layers."""
    for ours, theirs in WAN_NAMES.items():
        name = re.sub(ours, theirs, name)
    return name


@dataclass(frozen=True)
class LoraReader:
    """Reads LoRAs for a transformer with the `known` weights. `loader` is diffusers' class for its LoRAs. Methods raise CheckpointError."""

    known: Shapes
    loader: str | None

    def layout(self, file: Path) -> Layout:
        if (direct := self._direct(file)) is not None:
            return direct
        outline = _outline(file)
        layout = self._converted(file, outline)[0]
        kept = {"alpha", *(role for layer in layout.layers.values() for role in layer.keys)}
        dropped = [key for key in outline if (found := KEY.fullmatch(key)) and ROLES[found["role"]] not in kept]  # such as DoRA's lengths
        return replace(layout, skipped=(*layout.skipped, *dropped))

    def load(self, file: Path) -> "Lora":
        from aiprod_components.models.lora import lora_of, read_lora

        if self._direct(file) is not None:
            return read_lora(file, self._name)
        with open_lora(file, framework="pt") as stored:
            layout, tensors = self._converted(file, {key: stored.get_tensor(key) for key in shapes_in(stored)})
            alphas = read_alphas(stored, file)
        # The loaders fold in the alphas that are tensors, and know of no others.
        return lora_of(layout, tensors.__getitem__, replace(alphas, own={}, patterns={}, common=None) if alphas.own else alphas, file)

    def _direct(self, file: Path) -> Layout | None:
        """Return the layout of a file that needs no translation by diffusers."""
        if self.loader in (None, *WAN_LOADERS):
            return read_layout(file, self._name)
        with suppress(CheckpointError):
            layout = read_layout(file, self._name)
            return layout if layout.layers.keys() <= self.known.keys() else None
        return None

    def _name(self, layers: Shapes) -> Mapping[str, str | None]:
        skippable = re.compile(f"{TEXT}|{OF_SOME_WANS}" if self.loader in WAN_LOADERS else TEXT)
        names = {layer: self._spellings.get(_flat(layer), layer) for layer in layers}
        unfit = {layer for layer, name in names.items() if misfit({name: layers[layer]}, self.known)}
        return {layer: None if layer in unfit and skippable.search(_flat(layer)) else name for layer, name in names.items()}

    @cached_property
    def _spellings(self) -> Mapping[str, str]:
        own = {_flat(wan_name(name)): name for name in self.known if self.loader in WAN_LOADERS}
        own |= {_flat(name.replace("attention.to_out.0", "attention.out")): name for name in self.known}  # Z-Image's
        return own | {_flat(name): name for name in self.known}

    def _converted(self, file: Path, tensors: "Mapping[str, Tensor]") -> "tuple[Layout, Mapping[str, Tensor]]":
        convert: Any = getattr(import_module("diffusers.loaders.lora_pipeline"), str(self.loader)).lora_state_dict
        try:
            converted: dict[str, Any] = convert(dict(tensors))
        except Exception as error:  # it raises anything for names that it does not expect
            raise CheckpointError(
                f"{file} is no LoRA that diffusers reads for this model ({type(error).__name__}: {str(error)[:200]}); "
                "name one that was trained on it"
            ) from error
        return layout_of({key: tuple(tensor.shape) for key, tensor in converted.items()}, file, self._name), converted


def _flat(name: str) -> str:
    return FLAT.sub("", name).replace(".", "_")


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
