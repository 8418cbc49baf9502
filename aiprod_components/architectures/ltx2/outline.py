"""Build LTX-2 on the meta device, with the real sizes but no weights, so that its work and memory can be counted."""

from collections.abc import Mapping
from typing import Any, ClassVar

import torch
from torch import Tensor, nn

from aiprod_components.architectures.hf.outline import ConfigValues, as_quantized, build_network
from aiprod_components.architectures.hf.weights.conversion import Conversion
from aiprod_components.architectures.ltx2.family import MAX_TOKENS, LTX2Family
from aiprod_components.architectures.ltx2.folder import class_of
from aiprod_components.families.base import Family
from aiprod_components.families.outlined import OutlinedLoras
from aiprod_components.lora.description import LoraFile

# The config of the text encoder, Gemma 3 12B.
GEMMA: ConfigValues = {
    "text_config": {
        "vocab_size": 262_208,
        "hidden_size": 3840,
        "intermediate_size": 15_360,
        "num_hidden_layers": 48,
        "num_attention_heads": 16,
        "num_key_value_heads": 8,
        "head_dim": 256,
        "sliding_window": 1024,
    }
}
# EARLY_VERSION_PARTS describes LTX-2 version 2.0, and LATE_VERSION_PARTS versions 2.3 and 2.5. Each maps a network's name to
# (library, class, the config values that differ from the class's defaults). The library "ltx2" is `diffusers.pipelines.ltx2`.
EARLY_VERSION_PARTS: Mapping[str, tuple[str, str, ConfigValues]] = {
    "text_encoder": ("transformers", "Gemma3ForConditionalGeneration", GEMMA),
    "connectors": ("ltx2", "LTX2TextConnectors", {"rope_type": "split"}),
    "transformer": ("diffusers", "LTX2VideoTransformer3DModel", {"rope_type": "split"}),
    "vae": ("diffusers", "AutoencoderKLLTX2Video", {"decoder_causal": False}),
    "audio_vae": ("diffusers", "AutoencoderKLLTX2Audio", {}),
    "vocoder": ("ltx2", "LTX2Vocoder", {}),
    "latent_upsampler": ("ltx2", "LTX2LatentUpsamplerModel", {}),
}
# The config flags that are turned on in the transformer of versions 2.3 and 2.5.
LATE_VERSION_FLAGS: ConfigValues = dict.fromkeys(
    ("gated_attn", "audio_gated_attn", "cross_attn_mod", "audio_cross_attn_mod", "perturbed_attn"), True
)
LATE_VERSION_PARTS: Mapping[str, tuple[str, str, ConfigValues]] = {
    **EARLY_VERSION_PARTS,
    "connectors": (
        "ltx2",
        "LTX2TextConnectors",
        {
            **dict.fromkeys(("video_connector_num_attention_heads", "audio_connector_num_attention_heads"), 32),
            **dict.fromkeys(("video_connector_num_layers", "audio_connector_num_layers"), 8),
            **dict.fromkeys(("video_gated_attn", "audio_gated_attn", "per_modality_projections", "proj_bias"), True),
            "audio_connector_attention_head_dim": 64,
            "rope_type": "split",
        },
    ),
    "transformer": (
        "diffusers",
        "LTX2VideoTransformer3DModel",
        {**LATE_VERSION_FLAGS, "use_prompt_embeddings": False, "rope_type": "split"},
    ),
    "vae": (
        "diffusers",
        "AutoencoderKLLTX2Video",
        {
            "block_out_channels": (256, 512, 1024, 1024),
            "layers_per_block": (4, 6, 4, 2, 2),
            "decoder_block_out_channels": (256, 512, 512, 1024),
            "decoder_layers_per_block": (4, 6, 4, 2, 2),
            "decoder_spatio_temporal_scaling": (True,) * 4,
            "decoder_inject_noise": (False,) * 5,
            "upsample_type": ("spatiotemporal", "spatiotemporal", "temporal", "spatial"),
            "upsample_residual": (False,) * 4,
            "upsample_factor": (2, 2, 1, 2),
            "decoder_causal": False,
            "decoder_spatial_padding_mode": "zeros",
        },
    ),
    "vocoder": ("ltx2", "LTX2VocoderWithBWE", {}),
}
PUBLISHED = {"2.0": EARLY_VERSION_PARTS, "2.3": LATE_VERSION_PARTS, "2.5": LATE_VERSION_PARTS}


def outline(family: LTX2Family) -> Family:
    return family if isinstance(family, OutlinedLTX2) else family.recast(OutlinedLTX2, options=family.options.outlined())


class OutlinedLTX2(OutlinedLoras, LTX2Family):
    """LTX-2, with the configs of its folder or, without one, those of the published versions."""

    place: ClassVar[str] = "meta"  # the device on which networks are built, with the random weights that their classes begin with

    @property
    def refiner_lora(self) -> LoraFile | None:
        """None: once it is fused, it takes no memory."""
        return None

    def load(self, name: str, *, used_submodule: str | None = None, conversion: Conversion | None = None) -> nn.Module:
        if name in self.components:
            return self.outline(name)
        dtype = self.dtype_of(name)
        with torch.device(self.place):
            if self.folder.is_dir():
                built = build_network(*class_of(self.folder, name), folder=self.part(name), dtype=dtype)
            else:
                library, kind, config_values = PUBLISHED[self.version.name]["transformer" if name == "transformer_full" else name]
                built = build_network(library, kind, config_values=config_values, dtype=dtype)
        return as_quantized(built, self.quantized_bytes(name))

    def tokenizer(self) -> Any:
        return super().tokenizer() if self.folder.is_dir() else _Tokenizer()

    def config(self, name: str) -> dict[str, Any]:
        return super().config(name) if self.folder.is_dir() else {}

    def statistics(self, name: str) -> tuple[Tensor, Tensor]:
        channels = 128  # of video latents and of audio latents
        return torch.zeros(channels, dtype=self.dtype), torch.ones(channels, dtype=self.dtype)


class _Tokenizer:
    """Pads every prompt to as many tokens as the stage reads."""

    pad_token = padding_side = ""

    def __call__(self, texts: list[str], **_: Any) -> Any:
        from transformers import BatchEncoding

        shape = len(texts), MAX_TOKENS
        return BatchEncoding({"input_ids": torch.zeros(shape, dtype=torch.long), "attention_mask": torch.ones(shape, dtype=torch.long)})
