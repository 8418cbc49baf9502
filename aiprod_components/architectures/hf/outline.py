"""Build "outlines" of diffusers and transformers networks: modules with the real shapes, but no loaded weights.

A rehearsal runs outlines to count memory and work, and a loader fills an outline with weights. The caller keeps the
parameters from taking memory, for example by calling `build_network` under `torch.device("meta")`.
"""

import warnings
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import torch
from torch import nn

from aiprod_components.architectures.hf.networks import attention_of, network_class
from aiprod_components.architectures.hf.placement import is_encoder

ConfigValues = Mapping[str, Any]  # a network's constructor arguments
NO_CONFIG_VALUES: ConfigValues = {}
SLA_CONFIG_KEYS = {"attention_type", "sla_topk"}  # config keys that the model TurboWan adds for its sparse attention, SLA
# Dequantizing a weight takes memory for this many temporary copies. That holds for GGUF, and for ComfyUI's INT8 with
# rotated columns ("ConvRot").
DEQUANTIZED_COPIES = 2

# Diffusers builds MiniMax-H3's audio VAE with the deprecated `weight_norm`. Hide the warning, since users cannot act on it.
warnings.filterwarnings("ignore", r"`torch\.nn\.utils\.weight_norm` is deprecated", FutureWarning)


def build_network(
    library: str, class_name: str, *, folder: Path | None = None, config_values: ConfigValues = NO_CONFIG_VALUES, dtype: torch.dtype
) -> nn.Module:
    """Build a network from the config in `folder`, or without a folder from `config_values`.

    `library` is the package, such as "diffusers" or "transformers".
    """
    cls = network_class(library, class_name)
    default_dtype = torch.get_default_dtype()
    torch.set_default_dtype(dtype)
    try:
        if library == "transformers":
            config_class = cls.config_class
            attention = {"attn_implementation": attention_of(cls)}
            if folder is None:
                built = cls(config_class(**config_values, **attention))
            else:
                built = cls(config_class.from_pretrained(folder, local_files_only=True, **attention))
        else:
            built = cls(**config_values) if folder is None else build_from_config(cls, folder)
    finally:
        torch.set_default_dtype(default_dtype)
    # Give each weight the dtype that loading would give it. Diffusers loads the layers in `_keep_in_fp32_modules` in
    # FP32. Transformers does so only if the network is FP16, so its networks are left as they are.
    if library != "transformers":
        for name, weight in built.named_parameters():
            stays_fp32 = not set(name.split(".")).isdisjoint(built._keep_in_fp32_modules or ())
            if stays_fp32:
                weight.data = weight.data.float()
        for stored in built.state_dict(keep_vars=True).values():
            if stored.dtype == torch.float64:  # CogVideoX builds its position embeddings in FP64; loading casts them
                stored.data = stored.data.to(dtype)
    return built.eval().requires_grad_(False)


def build_from_config(cls: Any, folder: Path) -> Any:
    """Build a network of the diffusers class `cls` from the config in `folder`.

    TurboWan's extra keys are left out, because diffusers would warn about them. Our family reads these keys itself.
    """
    config = cls.load_config(folder, local_files_only=True)
    own = SLA_CONFIG_KEYS if config.keys() >= SLA_CONFIG_KEYS else ()
    return cls.from_config({key: value for key, value in config.items() if key not in own})


def as_quantized(network: Any, size: int | None) -> nn.Module:
    """Make an outline use memory as a quantized network would: `size` bytes of weights (None: it is not quantized).

    While a linear layer computes, it also allocates room for its dequantized weight.
    """
    if size is None:
        return network

    def allocate_dequantized(layer: Any, *_: Any) -> None:
        layer.weight.new_empty(DEQUANTIZED_COPIES * layer.weight.numel())

    head = network.get_output_embeddings() if is_encoder(network) else None  # the head is not quantized
    for layer in network.modules():
        for key, weight in list(layer.named_parameters(recurse=False)):
            layer.register_parameter(key, nn.Parameter(weight.new_empty(()).expand(weight.shape), requires_grad=False))
        if isinstance(layer, nn.Linear) and layer is not head:
            layer.register_forward_hook(allocate_dequantized)
    network.register_buffer("quantized", torch.empty(size, dtype=torch.uint8, device="meta"))
    network.hf_quantizer = "outlined"  # by which placement knows that float8 does not apply
    return network
