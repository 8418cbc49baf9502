"""Write a folder as `aiprod train --new-model` leaves it, with tiny networks whose weights are all random.

New networks begin with layers of zeros, behind which no fault would show. So these are drawn too.
"""

import json
from collections.abc import Collection
from dataclasses import replace
from pathlib import Path
from string import ascii_lowercase
from typing import Any

import torch
from torch import nn

from aiprod_components.families.model_file import FAMILY, ModelFile, VideoSize
from aiprod_components.models.aiprod_v2 import specified
from aiprod_components.models.aiprod_v2.builder import random_network
from aiprod_components.models.checkpoint import save_model
from aiprod_components.models.configs import PreviewConfig

CHANNELS = 8
WIDTH = 48
TEXT_WIDTH = 16
PIECES = ("<pad>", "</s>", "<unk>", *ascii_lowercase)
LORA_LAYER = "attention_blocks.0.self_attention.qkv"
LORAS = {"distilled": {}, "canny": {"control": "canny"}, "flow": {"control": "flow"}}

# Its drafts are three latents wide, which fill no whole number of tokens.
MODEL = ModelFile(
    title="A tiny model with random weights",
    video=VideoSize(width=96, height=64, num_frames=17, frame_rate=16.0),
    num_inference_steps=3,
    guidance_scale=2.5,
    shift=0.75,
    refinement_sigmas=(0.5, 0.25, 0.0),
    distilled_sigmas=(1.0, 0.6, 0.0),
)
PLAIN = replace(
    specified.BACKBONE,
    latent_channels=CHANNELS,
    width=WIDTH,
    heads=2,
    attention_blocks=3,
    convolution_blocks=1,
    text_width=TEXT_WIDTH,
)
AUDIO = replace(PLAIN, width=24, attention_blocks=2, convolution_blocks=0, patch=1, passes_latents=False)
BACKBONE = replace(PLAIN, pooled_text=True, absolute_positions=True, image_layers=True, predicts_clean=True)  # as in a new model
CONFIGS: dict[str, Any] = {
    "vae": replace(
        specified.VAE,
        widths=(4, 4, 8, 8),
        latent_channels=CHANNELS,
        attention_heads=2,
        residual_blocks=(0, 0, 0, 1),
    ),
    "text_encoder": replace(
        specified.TEXT_ENCODER,
        tokenizer="./tokenizer",
        vocabulary=len(PIECES),
        hidden=16,
        layers=1,
        heads=2,
        head_width=8,
        feed_forward=16,
        max_tokens=32,
        output_width=TEXT_WIDTH,
        late_terms=True,
    ),
    "denoiser": BACKBONE,
    "upsampler": replace(specified.UPSAMPLER, latent_channels=CHANNELS, width=32, blocks=1),
    "refiner": BACKBONE,
    "preview": PreviewConfig(latent_channels=CHANNELS, patch=2),
    "audio_vae": replace(specified.AUDIO_VAE, latent_channels=CHANNELS, width=32),
    "vocoder": replace(specified.VOCODER, width=32, blocks=1),
    "sound_stream": replace(specified.AUDIO_STREAM, sound=AUDIO, video_width=WIDTH, bridge_width=16),
}


def write_model(folder: Path, *, networks: Collection[str] = tuple(CONFIGS), model: ModelFile = MODEL, seed: int = 0) -> Path:
    """Write a model with these networks. The tokenizer comes with the text encoder, and the LoRAs with the denoiser."""
    folder.mkdir(parents=True, exist_ok=True)
    model.write(folder)
    for number, name in enumerate(CONFIGS):
        if name in networks:
            save_model(drawn_network(CONFIGS[name], seed=seed + number), folder / name)
    if "text_encoder" in networks:
        _write_tokenizer(folder / "tokenizer")
    if "denoiser" in networks:
        _write_loras(folder / "loras")
    (folder / "README.md").write_text("# A tiny model\n\n    aiprod serve USER/NAME\n", encoding="utf-8")
    return folder


def drawn_network(config: Any, *, seed: int = 0) -> nn.Module:
    """Build a network in which no weight and no buffer is all zeros."""
    network = random_network(config)
    generator = torch.Generator().manual_seed(seed)
    for tensor in network.state_dict().values():
        if tensor.is_floating_point() and not tensor.any():
            tensor.normal_(std=0.03, generator=generator)
    return network


def _write_tokenizer(folder: Path) -> None:
    """Write a tokenizer that makes a token of each letter."""
    from tokenizers import Tokenizer, models, pre_tokenizers, processors

    tokenizer: Any = Tokenizer(models.Unigram([(piece, -1.0) for piece in PIECES], unk_id=2))
    tokenizer.pre_tokenizer = pre_tokenizers.Whitespace()
    tokenizer.post_processor = processors.TemplateProcessing(single="$A </s>", special_tokens=[("</s>", 1)])
    folder.mkdir(exist_ok=True)
    tokenizer.save(str(folder / "tokenizer.json"))
    config = {"tokenizer_class": "PreTrainedTokenizerFast", "pad_token": "<pad>", "eos_token": "</s>"}
    (folder / "tokenizer_config.json").write_text(json.dumps(config), encoding="utf-8")


def _write_loras(folder: Path) -> None:
    from safetensors.torch import save_file

    folder.mkdir(exist_ok=True)
    generator = torch.Generator().manual_seed(0)
    for name, header in LORAS.items():
        tensors = {
            f"{LORA_LAYER}.lora_A.weight": 0.3 * torch.randn(2, WIDTH, generator=generator),
            f"{LORA_LAYER}.lora_B.weight": 0.3 * torch.randn(3 * WIDTH, 2, generator=generator),
        }
        save_file(tensors, folder / f"{name}.safetensors", metadata={"family": FAMILY, **header})
