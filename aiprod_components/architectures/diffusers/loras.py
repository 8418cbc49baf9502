"""Read LoRAs of diffusers' models layer by layer: in diffusers' names, and in Wan's and FLUX.1's own.

Files in other names are translated by diffusers' loader for the model. Importing that takes seconds.
"""

import re
from collections.abc import Mapping
from contextlib import suppress
from functools import cached_property
from itertools import accumulate
from pathlib import Path

from aiprod_components.architectures.diffusers.sparsity import SLA, VSA
from aiprod_components.architectures.hf.lora_reader import LibraryLoraReader
from aiprod_components.errors import CheckpointError
from aiprod_components.models.lora_headers import (
    Layer,
    Layout,
    read_layout,
)
from aiprod_components.models.lora_layers import LayerNames, rename
from aiprod_components.models.tensor_file import TensorFile

WAN_LOADERS = ("WanLoraLoaderMixin", "SkyReelsV2LoraLoaderMixin")
# The layers in which the versions of Wan differ. People use the LoRAs of one with another.
OF_SOME_WANS = re.compile(r"[kv]_img|img_emb|add_[kv]_proj|norm_added|image_embedder|vace|patch_embedding|gate_compress|proj_l$")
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
FLUX_LOADER = "FluxLoraLoaderMixin"
# The same for FLUX.1. Layers that get one name are one there, whose rows are theirs in the order of `JOINED`.
FLUX_NAMES = {
    r"^(single_.*)\.(attn\.to_[qkv]|proj_mlp)$": r"\1.linear1",
    r"^(single_.*)\.proj_out$": r"\1.linear2",
    r"^(single_.*)\.norm\.linear$": r"\1.modulation.lin",
    r"^single_transformer": "single",
    r"^transformer": "double",
    r"attn\.to_[qkv]": "img_attn.qkv",
    r"attn\.add_[qkv]_proj": "txt_attn.qkv",
    r"attn\.to_out\.0": "img_attn.proj",
    r"attn\.to_add_out": "txt_attn.proj",
    r"ff\.net\.(\d)(\.proj)?": r"img_mlp.\1",
    r"ff_context\.net\.(\d)(\.proj)?": r"txt_mlp.\1",
    r"norm1\.linear": "img_mod.lin",
    r"norm1_context\.linear": "txt_mod.lin",
    r"^time_text_embed\.timestep_embedder": "time_in",
    r"^time_text_embed\.text_embedder": "vector_in",
    r"^time_text_embed\.guidance_embedder": "guidance_in",
    r"linear_1$": "in_layer",
    r"linear_2$": "out_layer",
    r"^x_embedder": "img_in",
    r"^context_embedder": "txt_in",
    r"^proj_out": "final_layer.linear",
}
JOINED = (r"_q(_proj)?$", r"_k(_proj)?$", r"_v(_proj)?$", "")


def wan_name(name: str) -> str:
    """Return Wan's own name of one of diffusers' layers."""
    return rename(name, WAN_NAMES)


class LoraReader(LibraryLoraReader):
    """Also reads the original names of Wan, FLUX.1 and Z-Image without diffusers."""

    def _direct(self, file: Path) -> Layout | None:
        """Return the layout of a file that needs no translation by diffusers."""
        if self.loader in (None, *WAN_LOADERS):
            return read_layout(file, self._names)
        with suppress(CheckpointError):
            layout = self._split(read_layout(file, self._names), file)
            return layout if layout.layers.keys() <= self.known.keys() else None
        return None

    def _split(self, layout: Layout, file: Path) -> Layout:
        """Give each of FLUX.1's layers its rows of the one that it is a part of in the model's own names."""
        shapes = TensorFile(file).shapes
        layers, skipped = dict[str, Layer](), [*layout.skipped]
        for name, layer in layout.layers.items():
            parts = self._flux_layers.get(name, [name])
            ends = [*accumulate(self.known.get(part, (0,))[0] for part in parts)]
            if len(parts) == 1 or ends[-1] != layer.shape[0]:  # the latter is refused by its shape
                layers[parts[0]] = layer
                continue
            keys = dict(layer.keys)
            if "magnitude" in keys and shapes[keys["magnitude"]][0] == 1:  # lengths of columns, which span all the parts
                skipped.append(keys.pop("magnitude"))
            for part, begin, end in zip(parts, (0, *ends), ends, strict=False):
                layers[part] = Layer(layer.name, (end - begin, *layer.shape[1:]), keys, slice(begin, end))
        return Layout(layers, tuple(skipped))

    @cached_property
    def _flux_layers(self) -> Mapping[str, list[str]]:
        found = dict[str, list[str]]()
        for name in dict.fromkeys(name for end in JOINED for name in self.known if self.loader == FLUX_LOADER and re.search(end, name)):
            if (own := rename(name, FLUX_NAMES)) != name:
                found.setdefault(own, []).append(name)
        return found

    @cached_property
    def _names(self) -> LayerNames:
        if self.loader in WAN_LOADERS:
            aliases = {wan_name(name): name for name in self.known} | VSA.aliases(self.known) | SLA.aliases(self.known)
            return LayerNames(self.known, aliases, optional=OF_SOME_WANS)
        of_z_image = {name.replace("attention.to_out.0", "attention.out"): name for name in self.known}
        return LayerNames(self.known, of_z_image | {own: own for own in self._flux_layers})  # `_split` translates FLUX.1's
