"""Apply a family's compute options to a loaded network: precision, attention, offloading, compilation and caching."""

import re
from collections.abc import Callable, Mapping
from typing import Any

import torch
import torch._dynamo.config as dynamo  # there is no public name for the one setting that is needed
from torch import Tensor, nn

from aiprod_components.errors import ConfigError
from aiprod_components.families.ltx2 import ATTENTIONS, AUTO, FLOAT8, GROUP, PRODUCTS, ComputeOptions
from aiprod_components.kernels.attention import attends
from aiprod_components.kernels.float8 import MULTIPLE, Float8Linear, multiplies
from aiprod_components.stages.ltx2.cache import cache_blocks

NARROW = torch.float8_e4m3fn
# Attention without a mask can use any implementation. Attention to prompts has one, which FlashAttention 3 does not support.
UNMASKED = ("attn1", "audio_attn1", "audio_to_video_attn", "video_to_audio_attn")
MASKED = ("attn2", "audio_attn2")
# A block is compiled for each of the four kinds of pass, each batch size and each form of noise levels, then again for varying sizes.
# Beyond PyTorch's default limit of 8, blocks would silently run uncompiled.
VARIANTS = 64


def check_device(options: ComputeOptions, device: torch.device) -> None:
    """Raise ConfigError for options that the device does not support.

    `float8` needs no card that computes with it: weights are only kept so, and widened before use. A CPU widens for `float8_products` too.
    """
    if options.offload == GROUP and device.type != "cuda":
        raise ConfigError(
            f"offload: group spares a CUDA card, and the device is {device.type}; leave offload out, or give the stage num_gpus"
        )
    if options.precision == PRODUCTS and device.type == "cuda" and not multiplies(device):
        raise ConfigError(
            f"precision {PRODUCTS} needs a card that multiplies float8 by rows, such as an H100; for this one set precision: {FLOAT8}"
        )


def prepare_transformer(transformer: Any, options: ComputeOptions, *, device: torch.device, moved: bool = True) -> Any:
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


def place_transformer(transformer: Any, options: ComputeOptions, *, device: torch.device) -> Any:
    """Move any transformer of diffusers to the device, in the precision and the way that the options say. Raises ConfigError."""
    check_device(options, device)
    if options.precision == FLOAT8:
        # Before the transformer moves to the GPU, which may have no room for the original precision.
        transformer.enable_layerwise_casting(storage_dtype=NARROW, compute_dtype=options.dtype)
    if options.precision == PRODUCTS:
        multiply_in_float8(transformer)
    if options.offload == GROUP:
        offload_blocks(transformer, device, in_stream=True)
    else:
        transformer.to(device)
    return transformer


def multiply_in_float8(transformer: nn.Module) -> None:
    """Replace the linear layers of a transformer's blocks by those in float8. Blocks are in lists, whose names differ between models."""
    lists = [(name, child) for name, child in transformer.named_children() if isinstance(child, nn.ModuleList)]
    for path in [path for name, blocks in lists for path, _ in blocks.named_modules(prefix=name) if not stays_wide(transformer, path)]:
        layer = transformer.get_submodule(path)
        if type(layer) is nn.Linear and not layer.in_features % MULTIPLE and not layer.out_features % MULTIPLE:
            transformer.set_submodule(path, Float8Linear(layer))


def stays_wide(transformer: Any, path: str) -> bool:
    """Return whether diffusers declares a layer of a transformer unfit for float8."""
    from diffusers.hooks.layerwise_casting import DEFAULT_SKIP_MODULES_PATTERN

    declared = (*(transformer._skip_layerwise_casting_patterns or ()), *(transformer._keep_in_fp32_modules or ()))
    return any(re.search(pattern, path) for pattern in (*DEFAULT_SKIP_MODULES_PATTERN, *declared))


def store_encoder_in_float8(encoder: Any, *, dtype: torch.dtype) -> None:
    """Store the layers of one of transformers' networks in float8, except those that must stay wide.

    Embeddings stay: Gemma's scale of 62 would become 64. The head may share their weights. The first layer tells pipelines the network's
    dtype. T5's class declares the last layer of each feed-forward, and casts activations to the dtype in which that is stored.
    """
    from diffusers.hooks.layerwise_casting import apply_layerwise_casting

    declared, head = encoder._keep_in_fp32_modules or (), encoder.get_output_embeddings()  # the declaration has no public name
    first = next(encoder.named_parameters())[0].rpartition(".")[0]
    wide = [path for path, layer in encoder.named_modules() if path == first or layer is head or path.rpartition(".")[2] in declared]
    apply_layerwise_casting(
        encoder,
        storage_dtype=NARROW,
        compute_dtype=dtype,
        skip_modules_pattern=tuple(f"^{re.escape(path)}$" for path in wide),
        skip_modules_classes=(nn.Embedding,),
    )


def prepare_encoder(encoder: Any, options: ComputeOptions, *, device: torch.device) -> Any:
    """Apply the options in place and return the text encoder. Raises ConfigError."""
    from diffusers.hooks.group_offloading import apply_group_offloading

    check_device(options, device)
    if options.precision in (FLOAT8, PRODUCTS):
        store_encoder_in_float8(encoder, dtype=options.dtype)
    if options.offload == GROUP:
        # Without a CUDA stream: that learns the order of layers from a pass through all of them, and prompts without images skip some.
        apply_group_offloading(encoder, onload_device=device, offload_type="leaf_level")
        return encoder
    return encoder.to(device)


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


def offload_blocks(transformer: Any, device: torch.device, *, in_stream: bool) -> None:
    """Keep blocks in main memory and move each to the device when it is needed; with `in_stream` while the block before still works."""
    transformer.enable_group_offload(
        onload_device=device, offload_type="block_level", num_blocks_per_group=1, use_stream=in_stream, record_stream=in_stream
    )


def compile_blocks(transformer: Any) -> None:
    """Compile one block for all.

    `fullgraph` is impossible: the pass that skips self-attention branches on a tensor. A request with a new LoRA compiles the blocks again,
    and so does the next one without it, so compiling does not pay where every request has another LoRA.
    """
    dynamo.recompile_limit = max(dynamo.recompile_limit, VARIANTS)
    transformer.compile_repeated_blocks()


def load_lora(transformer: Any, factors: Mapping[str, Any], *, name: str, options: ComputeOptions) -> None:
    """Load a LoRA beside the weights. Raises ValueError, KeyError or RuntimeError when it does not fit."""
    transformer.load_lora_adapter(dict(factors), adapter_name=name, prefix="transformer")
    if options.precision not in (FLOAT8, PRODUCTS):
        return
    # diffusers has cast the factors to float8 like the weights, but they are not cast back for computation. Widen them and load them again.
    for key, factor in transformer.named_parameters():
        if "lora_" in key and factor.dtype == NARROW:
            factor.data = factor.data.to(options.dtype)
    transformer.load_lora_adapter(dict(factors), adapter_name=name, prefix="transformer", hotswap=True)
