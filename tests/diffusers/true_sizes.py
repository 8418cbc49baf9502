"""The networks of the tiny models at their published sizes, without weights."""

from collections.abc import Mapping
from typing import Any

import torch
from torch import nn

from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.architectures.hf.outline import build_network

Sizes = Mapping[str, Any]  # where a config differs from the defaults of its class

T5 = {"d_model": 4096, "d_ff": 10240, "num_heads": 64, "num_layers": 24, "feed_forward_proj": "gated-gelu"}
UMT5 = T5 | {"vocab_size": 256_384}
BYT5 = T5 | {"d_model": 1472, "d_ff": 3584, "num_heads": 6, "num_layers": 12, "vocab_size": 1510}
CLIP = {"hidden_size": 768, "intermediate_size": 3072, "num_attention_heads": 12}
QWEN = {"hidden_size": 3584, "intermediate_size": 18_944, "num_hidden_layers": 28, "num_attention_heads": 28, "num_key_value_heads": 4}
QWEN_VL = {"text_config": QWEN, "vision_config": {"hidden_size": 1280, "intermediate_size": 3420}}
QWEN_3 = {"hidden_size": 2560, "intermediate_size": 9728, "num_hidden_layers": 36, "num_key_value_heads": 8}
MISTRAL = {"tie_word_embeddings": False}
KLEIN = {"num_layers": 5, "num_single_layers": 20, "num_attention_heads": 24, "joint_attention_dim": 7680, "guidance_embeds": False}
WAN_5B = {"num_attention_heads": 24, "num_layers": 30, "ffn_dim": 14_336, "in_channels": 48, "out_channels": 48}
WAN_5B_VAE = {"base_dim": 160, "decoder_base_dim": 256, "z_dim": 48, "is_residual": True, "in_channels": 12, "out_channels": 12}
COGVIDEOX = {"num_attention_heads": 48, "num_layers": 42, "use_rotary_positional_embeddings": True}
KANDINSKY = {"model_dim": 1792, "ff_dim": 7168, "num_text_blocks": 2, "num_visual_blocks": 32, "axes_dims": (16, 24, 24)}

# How the names of tiny models begin -> their parts that are not as large as the defaults of their classes. The first that fits counts.
PUBLISHED: Mapping[str, Mapping[str, Sizes]] = {
    "wan-2.2-5b": {"text_encoder": UMT5, "transformer": WAN_5B, "vae": WAN_5B_VAE},
    "wan": {"text_encoder": UMT5},
    "hunyuan-video": {"text_encoder": QWEN, "text_encoder_2": BYT5},
    "qwen-image": {"text_encoder": QWEN_VL},
    "z-image": {"text_encoder": QWEN_3},
    "flux-2-dev": {"text_encoder": MISTRAL},
    "flux-2-klein": {"text_encoder": QWEN_3 | {"tie_word_embeddings": True}, "transformer": KLEIN},
    "flux": {"text_encoder": CLIP, "text_encoder_2": T5},
    "ltx-video": {"text_encoder": T5},
    "skyreels": {"text_encoder": UMT5, "transformer": {"num_attention_heads": 40, "num_layers": 40, "ffn_dim": 13_824}},
    "cogvideox": {"text_encoder": T5, "transformer": COGVIDEOX},
    "mochi": {"text_encoder": T5},
    "kandinsky": {"text_encoder": QWEN_VL, "text_encoder_2": CLIP, "transformer": KANDINSKY},
}


def true_networks(model: str, family: DiffusersFamily, stage: str) -> list[nn.Module]:
    """Build the networks of a stage of the tiny `model`, whose family this is."""
    sizes = next(parts for start, parts in PUBLISHED.items() if model.startswith(start))
    with torch.device("meta"):
        return [build_network(*family.parts[name], sizes=sizes.get(name, {}), dtype=torch.bfloat16) for name in family.networks_of(stage)]


def bytes_in_bfloat16(networks: list[nn.Module]) -> int:
    return sum(2 * weight.numel() for network in networks for weight in network.parameters())
