"""Write small Wan and LTX-2 checkpoints with random weights, on which `aiprod doctor --gpu` runs its checks.

Their attention heads are as wide as those of the published models, because kernels depend on that width.
"""

from collections.abc import Callable, Mapping
from functools import partial
from importlib import import_module
from pathlib import Path
from string import ascii_lowercase
from typing import Any

import torch

HEAD_DIM = 128  # channels per attention head
TEXT_WIDTH = 64  # the width of the text encoder
LAYERS = 2  # in each text encoder and transformer
# Scales up the random queries and keys. Otherwise attention would weight all tokens alike, which would hide a wrong kernel.
QUERY_KEY_GAIN = 2.0
OUTPUT_GAIN = 3.0  # scales up the transformer's output, so that it affects the result more than the initial noise does


def _wan(heads: int, *, expand_timesteps: bool = False) -> Any:
    """Build a small diffusers pipeline of Wan, whose transformer has `heads` attention heads.

    `expand_timesteps` gives each token its own timestep, as in Wan 2.2 5B.
    """
    diffusers = import_module("diffusers")
    transformers = import_module("transformers")
    # The tokenizer's vocabulary, as pairs of a token and its log probability. "▁" marks the start of a word.
    pieces = [("<pad>", 0.0), ("</s>", 0.0), ("<unk>", 0.0), *((letter, -1.0) for letter in f"▁{ascii_lowercase}")]
    text = transformers.UMT5Config(vocab_size=len(pieces), d_model=TEXT_WIDTH, d_kv=16, d_ff=2 * TEXT_WIDTH, num_layers=LAYERS, num_heads=4)
    return diffusers.WanPipeline(
        tokenizer=transformers.T5Tokenizer(vocab=pieces, extra_ids=0),
        text_encoder=transformers.UMT5EncoderModel(text),
        transformer=diffusers.WanTransformer3DModel(
            num_attention_heads=heads, attention_head_dim=HEAD_DIM, ffn_dim=2 * heads * HEAD_DIM, num_layers=LAYERS, text_dim=TEXT_WIDTH
        ),
        vae=diffusers.AutoencoderKLWan(base_dim=8, dim_mult=[1, 1, 1, 1], num_res_blocks=1),
        scheduler=diffusers.UniPCMultistepScheduler(prediction_type="flow_prediction", use_flow_sigmas=True, flow_shift=3.0),
        expand_timesteps=expand_timesteps,
    )


def _ltx2(heads: int) -> Any:
    """Build a small diffusers pipeline of LTX-2, whose transformer has `heads` attention heads."""
    diffusers = import_module("diffusers")
    transformers = import_module("transformers")
    parts = import_module("diffusers.pipelines.ltx2")
    # The tokenizer's vocabulary: the special tokens, and one token for each byte.
    tokens = ("<pad>", "<eos>", "<bos>", "<unk>", "<mask>", *(f"<0x{byte:02X}>" for byte in range(256)))
    size = {"hidden_size": TEXT_WIDTH, "intermediate_size": 2 * TEXT_WIDTH, "num_hidden_layers": LAYERS, "num_attention_heads": 2}
    gemma = transformers.Gemma3Config(
        text_config={**size, "vocab_size": len(tokens), "num_key_value_heads": 1, "head_dim": TEXT_WIDTH // 2},
        vision_config={**size, "image_size": 28, "patch_size": 14},
        mm_tokens_per_image=1,
    )
    # The size of LTX-2's connectors, the small transformers between the text encoder and the main transformer.
    connector = {"num_attention_heads": 1, "attention_head_dim": TEXT_WIDTH, "num_layers": 1}
    return diffusers.LTX2Pipeline(
        tokenizer=transformers.GemmaTokenizer(vocab={token: number for number, token in enumerate(tokens)}, add_bos_token=True),
        text_encoder=transformers.Gemma3ForConditionalGeneration(gemma),
        connectors=parts.LTX2TextConnectors(
            caption_channels=TEXT_WIDTH,
            text_proj_in_factor=LAYERS + 1,
            rope_type="split",
            **{f"{stream}_connector_{name}": value for stream in ("video", "audio") for name, value in connector.items()},
        ),
        transformer=diffusers.LTX2VideoTransformer3DModel(
            num_attention_heads=heads,
            attention_head_dim=HEAD_DIM,
            cross_attention_dim=heads * HEAD_DIM,
            audio_num_attention_heads=heads,
            audio_attention_head_dim=HEAD_DIM // 2,
            audio_cross_attention_dim=heads * HEAD_DIM // 2,
            num_layers=LAYERS,
            caption_channels=TEXT_WIDTH,
            rope_type="split",
            perturbed_attn=True,
        ),
        vae=diffusers.AutoencoderKLLTX2Video(
            block_out_channels=(8, 16, 32, 64),
            decoder_block_out_channels=(8, 16, 32),
            layers_per_block=(1,) * 5,
            decoder_layers_per_block=(1,) * 4,
            decoder_causal=False,
        ),
        audio_vae=diffusers.AutoencoderKLLTX2Audio(ch_mult=(1, 1, 1), num_res_blocks=0),
        vocoder=parts.LTX2Vocoder(hidden_channels=64, resnet_kernel_sizes=[3], resnet_dilations=[[1, 3, 5]]),
        scheduler=diffusers.FlowMatchEulerDiscreteScheduler(use_dynamic_shifting=True, shift_terminal=0.1),
    )


PIPELINES: Mapping[str, Callable[[int], Any]] = {"wan": _wan, "wan-5b": partial(_wan, expand_timesteps=True), "ltx2": _ltx2}


def small_model(name: str, parent: Path, *, heads: int) -> Path:
    """Return the folder of a model, which is written unless it is there. Raises ImportError without diffusers."""
    if not (folder := parent / name).exists():
        torch.manual_seed(0)
        pipeline = PIPELINES[name](heads)
        for key, weight in pipeline.transformer.named_parameters():
            if key.endswith(("norm_q.weight", "norm_k.weight")):
                weight.data *= QUERY_KEY_GAIN
            elif "scale_shift_table" in key:  # by default its gates are nearly zero
                weight.data.normal_()
            elif key == "proj_out.weight":
                weight.data *= OUTPUT_GAIN
        pipeline.save_pretrained(part := parent / f"{name}.part")
        part.rename(folder)
    return folder
