"""Provide helpers to train any diffusers transformer.

They place its weights on the GPU or in RAM, save the weights, and check that diffusers can load a LoRA trained for it.
"""

from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from aiprod_components.architectures.hf.options import NATIVE, ComputeOptions
from aiprod_components.architectures.hf.placement import blocks_of
from aiprod_components.errors import CheckpointError
from aiprod_components.families.options import FLOAT8
from aiprod_components.families.training import Placement
from aiprod_components.kernels.float8 import dequantize_weight, quantize_weight


def place_for_training[Options: ComputeOptions](transformer: Any, options: Options, placement: Placement) -> Options:
    """Apply offloading to RAM and gradient checkpointing, as `placement` says.

    Return `options`, adjusted for training. The caller then applies them to the transformer with `prepare_transformer`.
    """
    # Training always uses PyTorch's attention, even in passes without gradients: on a GPU, autocast makes queries and
    # keys FP32, which FlashAttention refuses.
    options = replace(options, attention=NATIVE)
    if placement.checkpointing:
        transformer.enable_gradient_checkpointing()
    if not placement.offloaded:
        return options
    for block in blocks_of(transformer).values():
        _offload(block, options)
    # `_offload` has applied any FP8 quantization already, so it must not be applied again.
    return replace(options, precision=options.dtype_name)


def _offload(block: nn.Module, options: ComputeOptions) -> None:
    """Keep a block's frozen weight matrices in RAM, and copy each to the device only while it computes."""
    for layer in (layer for layer in block.modules() if isinstance(layer, nn.Linear)):
        weight = layer.weight.detach().to("cpu", options.dtype)
        if options.precision == FLOAT8:
            weight, scale = quantize_weight(weight)
            layer.register_buffer("scale", scale)
        if torch.cuda.is_available():
            weight = weight.pin_memory()
        # Replace the parameter with a plain tensor attribute, which `.to(device)` does not move out of RAM.
        del layer.weight
        layer.weight = weight  # type: ignore[assignment]
        layer.forward = partial(_multiply_offloaded, layer)  # type: ignore[method-assign]


def _multiply_offloaded(layer: Any, x: Tensor) -> Tensor:
    """Compute a linear layer whose weight is in RAM: copy the weight to the device, and dequantize it if it is in FP8."""
    stored = layer.weight.to(x.device, non_blocking=True)
    weight = dequantize_weight(stored, layer.scale, x.dtype) if hasattr(layer, "scale") else stored.to(x.dtype)
    return F.linear(x, weight, layer.bias)


def save_transformer(network: Any, weights: Mapping[str, Tensor], path: Path) -> None:
    """Save `weights` as a diffusers folder at `path`, with the config of `network`."""
    with torch.device("meta"):
        saved = network.from_config(network.config)
    saved.load_state_dict(weights, assign=True)
    saved.save_pretrained(path)


def check_in_diffusers(file: Path, *, transformer: Any, loader: str) -> None:
    """Load a LoRA into a transformer without weights, by this class of diffusers. Raises CheckpointError for factors without a place."""
    from diffusers.loaders import lora_pipeline
    from safetensors.torch import load_file

    state = getattr(lora_pipeline, loader).lora_state_dict(load_file(file))
    transformer.load_lora_adapter(state, adapter_name="trained", prefix="transformer", low_cpu_mem_usage=True)
    loaded = {name.replace(".trained.", ".") for name, _ in transformer.named_parameters() if "lora_" in name}
    if unplaced := [key for key in state if key.removeprefix("transformer.") not in loaded]:
        raise CheckpointError(
            f"{file} has {len(unplaced)} factors for which diffusers has no place, such as {unplaced[0]}; this is a bug of the trainer"
        )
