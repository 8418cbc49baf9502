"""Map the layer names in LoRAs for LTX-2 to the transformer's layers. Both diffusers' names and LTX-2's original ones are read."""

from aiprod_components.lora.description import layers_in
from aiprod_components.lora.layers import LayerNames, Shapes, rename

# Regex replacements that turn a layer's name in diffusers into its original name.
LTX2_NAMES = {
    r"^(audio_)?proj_in": r"\1patchify_proj",
    r"^(audio_)?time_embed": r"\1adaln_single",
    r"^(audio_)?prompt_adaln": r"\1prompt_adaln_single",
    r"^av_cross_attn_(video|audio)_scale_shift": r"av_ca_\1_scale_shift_adaln_single",
    r"^av_cross_attn_(video|audio)_(a2v|v2a)_gate": r"av_ca_\2_gate_adaln_single",
    r"(video|audio)_a2v_cross_attn_scale_shift_table": r"scale_shift_table_a2v_ca_\1",
    r"norm_([qk])$": r"\1_norm",
}


def layer_names(weights: Shapes) -> LayerNames:
    """Return the layer names of a transformer with these weights. LoRAs cannot change its norms and tables, which a batch shares."""
    known = layers_in(weights)
    every = {key.removesuffix(".weight"): shape for key, shape in weights.items() if not key.endswith(".bias")}
    fixed = {name: shape for name, shape in every.items() if name not in known}
    return LayerNames(known, aliases={rename(name, LTX2_NAMES): name for name in every}, fixed=fixed)
