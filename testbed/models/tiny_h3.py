"""Write MiniMax-H3 with tiny random weights, in its real geometry and the layout of its repository."""

import json
from pathlib import Path
from typing import Any

import torch
from tokenizers.pre_tokenizers import ByteLevel
from transformers import Qwen2Tokenizer, Qwen2VLImageProcessorPil

from aiprod_components.architectures.hf.networks import network_class
from aiprod_components.architectures.hf.outline import build_network
from aiprod_components.architectures.modular.kinds import H3

MARKS = {
    "image_token_id": "<|image_pad|>",
    "video_token_id": "<|video_pad|>",
    "vision_start_token_id": "<|vision_start|>",
    "vision_end_token_id": "<|vision_end|>",
}
TOKENS = [*sorted(ByteLevel.alphabet()), "<|endoftext|>", *MARKS.values()]
TRANSFORMER = {
    "num_attention_heads": 2,
    "attention_head_dim": 32,
    "hidden_size": 32,
    "num_layers": 2,
    "num_refiner_layers": 1,
    "ffn_dim": 64,
    "text_dim": 16,
    "time_embed_hidden_dim": 32,
    "time_embed_dim": 16,
    "rope_freq_dim": 4,
}
AUDIO_STATISTICS = {"latents_mean": [0.1] * 32, "latents_std": [1.5] * 32}
TINY: dict[str, dict[str, Any]] = {
    "text_encoder": {
        "text_config": {
            "vocab_size": len(TOKENS),
            "hidden_size": 16,
            "intermediate_size": 16,
            "num_hidden_layers": 53,
            "num_attention_heads": 2,
            "num_key_value_heads": 1,
            "head_dim": 8,
            "rope_parameters": {"rope_type": "default", "rope_theta": 5e6, "mrope_section": [2, 1, 1], "mrope_interleaved": True},
        },
        "vision_config": {
            "depth": 2,
            "hidden_size": 16,
            "intermediate_size": 16,
            "num_heads": 2,
            "out_hidden_size": 16,
            "num_position_embeddings": 16,
            "deepstack_visual_indexes": [0],
        },
        **{name: TOKENS.index(token) for name, token in MARKS.items()},
    },
    "vae": {
        "block_out_channels": (8,) * 6,
        "layers_per_block": 1,
        "norm_num_groups": 2,
        "decoder_num_layers": 1,
        "decoder_num_attention_heads": 2,
        "decoder_attention_head_dim": 8,
        "latents_mean": (0.1,) * 24,
        "latents_std": (1.5,) * 24,
    },
    "audio_vae": {
        "encoder_dim": 2,
        "latent_dim": 32,
        "num_attention_heads": 1,
        "decoder_dim": 8,
        "decoder_rates": (20, 40),
        "decoder_kernel_sizes": (40, 80),
        "resblock_kernel_sizes": (3,),
        "resblock_dilation_sizes": ((1,),),
        **AUDIO_STATISTICS,
    },
    "transformer": TRANSFORMER,
    "transformer_ref": TRANSFORMER,
}
# The published sizes, where they are not the defaults of the classes.
PUBLISHED: dict[str, dict[str, Any]] = {
    "text_encoder": {
        "text_config": {
            "hidden_size": 5120,
            "intermediate_size": 25600,
            "num_hidden_layers": 64,
            "num_attention_heads": 64,
            "num_key_value_heads": 8,
        },
        "vision_config": {"out_hidden_size": 5120},
        **{name: TOKENS.index(token) for name, token in MARKS.items()},
    },
    "audio_vae": AUDIO_STATISTICS,
}


def write_h3(folder: Path) -> Path:
    write_small_parts(folder, reference_image_short_edge=64, canvas_short_edge=64, canvas_max_pixels=64 * 128)
    with torch.random.fork_rng(devices=[]):
        torch.manual_seed(0)
        for name, kind in H3.networks.items():
            network: Any = build_network(*kind, config_values=TINY[name], dtype=torch.float32)
            for weight in network.parameters():
                if not weight.any():  # or its branch would not count
                    weight.normal_(std=0.1)
            network.save_pretrained(folder / name)
    return folder


def write_small_parts(folder: Path, **settings: int) -> None:
    """Write the index, with these settings of blocks, and all parts without weights."""
    tokenizer = Qwen2Tokenizer(vocab={token: number for number, token in enumerate(TOKENS)}, merges=[])
    tokenizer.add_tokens(list(MARKS.values()), special_tokens=True)
    for name in ("tokenizer", "processor"):
        tokenizer.save_pretrained(folder / name)
    images: Any = {"patch_size": 16, "size": {"shortest_edge": 32**2, "longest_edge": 4096**2}}
    Qwen2VLImageProcessorPil(**images).save_pretrained(folder / "processor")
    pixels = {"shortest_edge": 64**2, "longest_edge": settings.get("canvas_max_pixels", 1024**2) * 24}
    videos = {"video_processor_type": "Qwen3VLVideoProcessor", "size": pixels}
    (folder / "processor/video_preprocessor_config.json").write_text(json.dumps(videos))
    parts = {**H3.networks, "tokenizer": ("transformers", "Qwen2Tokenizer"), "processor": ("transformers", "Qwen3VLProcessor")}
    for name, shift in (("scheduler", 12.0), ("audio_scheduler", 3.0)):
        parts[name] = ("diffusers", H3.loop.scheduler_classes[name])
        network_class(*parts[name])(shift).save_pretrained(folder / name)
    index: dict[str, Any] = {"_class_name": H3.pipeline, "_blocks_class_name": "MiniMaxH3Blocks", **settings}
    for name, kind in parts.items():
        index[name] = [*kind, {"type_hint": kind, "pretrained_model_name_or_path": ".", "subfolder": name}]
    (folder / "modular_model_index.json").write_text(json.dumps(index))
