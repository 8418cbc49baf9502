"""Apply the options to LTX-2's transformer: placement, attention, compilation and caching."""

from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor, nn

from aiprod_components.architectures.hf.options import ATTENTIONS
from aiprod_components.architectures.hf.placement import place_transformer
from aiprod_components.architectures.ltx2.cache import cache_blocks
from aiprod_components.architectures.ltx2.options import LTX2Options
from aiprod_components.errors import ConfigError
from aiprod_components.families.options import AUTO
from aiprod_components.kernels.attention import attends

# Attention without a mask can use any implementation. Attention to prompts has one, which FlashAttention 3 does not support.
UNMASKED = ("attn1", "audio_attn1", "audio_to_video_attn", "video_to_audio_attn")
MASKED = ("attn2", "audio_attn2")
# A block is compiled for each of the four kinds of pass, each batch size and each form of noise levels, then again for varying sizes.
# Beyond PyTorch's default limit of 8, blocks would silently run uncompiled.
VARIANTS = 64


def prepare_transformer(transformer: Any, options: LTX2Options, *, device: torch.device, moved: bool = True) -> Any:
    """Apply the options in place and return the transformer. LoRAs must be fused before. Raises ConfigError.

    Unless `moved`, it stays in main memory, and the caller moves it to the device.
    """
    place_transformer(transformer, options, device=device if moved else torch.device("cpu"))
    use_attention(transformer, choose_attention(options.attention, works=lambda name: attention_works(name, device, dtype=options.dtype)))
    if options.compile:
        compile_blocks(transformer)
    if options.cache:
        cache_blocks(transformer, threshold=options.cache)
    return transformer


def choose_attention(option: str, *, works: Callable[[str], bool]) -> str:
    """Return diffusers' name of the requested attention, or for auto of the fastest that works. Raises ConfigError."""
    if option == AUTO:
        return next(name for name in ATTENTIONS.values() if works(name))
    if not works(ATTENTIONS[option]):
        raise ConfigError(f"attention {option} is not installed or does not work on this device; install it, or leave attention out")
    return ATTENTIONS[option]


def attention_works(name: str, device: torch.device, *, dtype: torch.dtype) -> bool:
    """Try one of diffusers' attention backends on the device."""
    from diffusers.models.attention_dispatch import attention_backend, dispatch_attention_fn

    def attend(q: Tensor, k: Tensor, v: Tensor) -> Tensor:
        with attention_backend(name):
            return dispatch_attention_fn(q, k, v)

    return attends(attend, device, dtype=dtype)


def use_attention(transformer: nn.Module, name: str) -> None:
    """Use an implementation where there is no mask, and PyTorch's own where there is one."""
    for path, layer in transformer.named_modules():
        kind = path.rpartition(".")[2]
        if kind in (*UNMASKED, *MASKED):
            attention: Any = layer
            attention.set_attention_backend(name if kind in UNMASKED else ATTENTIONS["native"])


def compile_blocks(transformer: Any) -> None:
    """Compile one block for all.

    `fullgraph` is impossible: the pass that skips self-attention branches on a tensor. A request with a new LoRA compiles the blocks again,
    and so does the next one without it, so compiling does not pay where every request has another LoRA.
    """
    torch.compiler.config.recompile_limit = max(torch.compiler.config.recompile_limit, VARIANTS)
    transformer.compile_repeated_blocks()
