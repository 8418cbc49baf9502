"""Read LoRA files for diffusers models, and match the files' layer names to the model's layers.

A file may name its layers as diffusers does, or as the original code of Wan, FLUX.1 or Z-Image does. Such files are read
directly. Other files are converted by diffusers' own LoRA loader, which is the last resort because it takes seconds to import.
"""

import re
from functools import cached_property
from pathlib import Path

from aiprod_components.architectures.diffusers.sparsity import SLA, VSA
from aiprod_components.architectures.hf.lora_reader import LibraryLoraReader
from aiprod_components.architectures.hf.original_names import OriginalNames
from aiprod_components.lora.headers import Layout, read_layout
from aiprod_components.lora.layers import LayerNames, Shapes, rename

# A model has Wan's layers if its diffusers pipeline uses one of these LoRA loader classes.
WAN_LOADERS = ("WanLoraLoaderMixin", "SkyReelsV2LoraLoaderMixin")
# Matches the layers that only some versions of Wan have. A LoRA may name such a layer even if the model lacks it, because
# people use the LoRAs of one version with another.
OPTIONAL_WAN_LAYERS = re.compile(r"[kv]_img|img_emb|add_[kv]_proj|norm_added|image_embedder|vace|patch_embedding|gate_compress|proj_l$")
# Regex replacements, applied in order, that turn a layer's name in diffusers into its original Wan name.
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
FLUX_LOADER = "FluxLoraLoaderMixin"  # diffusers' LoRA loader class for FLUX.1
# Regex replacements, applied in order, that turn a layer's name in diffusers into its original FLUX.1 name.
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


def wan_name(name: str) -> str:
    """Return Wan's own name of one of diffusers' layers."""
    return rename(name, WAN_NAMES)


class LoraReader(LibraryLoraReader):
    """Also reads the original names of Wan, FLUX.1 and Z-Image without diffusers."""

    def _direct(self, file: Path) -> Layout | None:
        """Return the layout of a file that needs no translation by diffusers."""
        if self.loader in (None, *WAN_LOADERS):
            return read_layout(file, self._names)
        return super()._direct(file)

    @cached_property
    def _names(self) -> LayerNames:
        if self.loader in WAN_LOADERS:
            aliases = {wan_name(name): name for name in self.layer_shapes} | VSA.aliases(self.layer_shapes) | SLA.aliases(self.layer_shapes)
            return LayerNames(self.layer_shapes, aliases, optional=OPTIONAL_WAN_LAYERS)
        of_z_image = {name.replace("attention.to_out.0", "attention.out"): name for name in self.layer_shapes}
        return LayerNames(self.layer_shapes, of_z_image | {own: own for own in self.original_names.layers(self.layer_shapes)})


def make_lora_reader(layer_shapes: Shapes, loader: str | None) -> LoraReader:
    return LoraReader(layer_shapes, loader, OriginalNames(FLUX_NAMES if loader == FLUX_LOADER else {}))
