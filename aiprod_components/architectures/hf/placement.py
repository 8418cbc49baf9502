"""Move a loaded network to its device, applying the options `precision` (FP8) and `offload`.

With `precision: float8`, weights are stored in FP8, but are converted back for each matmul. With `float8_products`, the matmuls
of the transformer's blocks run in FP8 too. Some layers are exempt from quantization, and keep their original dtype.

With `offload: group`, weights stay in RAM and are copied to the GPU as they are needed. `offload: conditioning` offloads only
what a video needs once, such as the text encoder.
"""

import re
from typing import Any

import torch
from torch import nn

from aiprod_components.architectures.hf.options import ComputeOptions
from aiprod_components.devices.detection import check_float8
from aiprod_components.errors import UnsupportedOptionError
from aiprod_components.families.options import CONDITIONING_OFFLOAD, FLOAT8, FLOAT8_PRODUCTS, GROUP_OFFLOAD
from aiprod_components.kernels.float8 import FP8_DIM_MULTIPLE, DequantizingLinear, Float8Linear, supports_fp8_matmul
from aiprod_components.kernels.quantized import QuantizedLinear


def check_device(options: ComputeOptions, device: torch.device) -> None:
    """Raise UnsupportedOptionError for options that the device does not support.

    `float8` works on GPUs without FP8 matmuls, since weights are dequantized before use.
    `float8_products` needs FP8 matmuls on a CUDA GPU. On a CPU, those matmuls are emulated in FP32.
    """
    if options.offload in (GROUP_OFFLOAD, CONDITIONING_OFFLOAD) and device.type != "cuda":
        raise UnsupportedOptionError(
            f"offload: {options.offload} needs a CUDA GPU, and the device is {device.type}; leave offload out, or give the stage num_gpus"
        )
    if options.precision == FLOAT8_PRODUCTS and device.type == "cuda" and not supports_fp8_matmul(device):
        raise UnsupportedOptionError(
            f"precision {FLOAT8_PRODUCTS} needs FP8 matmul with row-wise scales, as on an H100; for this GPU set precision: {FLOAT8}"
        )
    if options.precision in (FLOAT8, FLOAT8_PRODUCTS):
        check_float8(options.precision, device)


def place_transformer(transformer: Any, options: ComputeOptions, *, device: torch.device) -> Any:
    """Quantize a diffusers transformer and move it to the device, or offload it, as the options say. Raises ConfigError."""
    check_device(options, device)
    if device.type == "mps":
        _cast_float64_buffers(transformer)
    # Quantize first: the transformer may not fit into GPU memory in its original precision.
    quantize_layers(transformer, options.precision)
    if options.offload == GROUP_OFFLOAD:
        offload_blocks(transformer, device, in_stream=True)  # a CUDA stream copies the next block while the current one computes
    else:
        transformer.to(device)
    return transformer


def _cast_float64_buffers(transformer: nn.Module) -> None:
    """Cast FP64 buffers to FP32, since Apple's GPU has no FP64.

    For example, CogVideoX 2B stores its position embeddings in FP64. It casts them before use anyway.
    """
    for path, buffer in list(transformer.named_buffers()):
        if buffer.dtype == torch.float64:
            owner, _, name = path.rpartition(".")
            setattr(transformer.get_submodule(owner), name, buffer.float())


def blocks_of(transformer: nn.Module) -> dict[str, nn.Module]:
    """Return a transformer's blocks by their paths. They are in lists, whose names differ between models."""
    lists = [(name, child) for name, child in transformer.named_children() if isinstance(child, nn.ModuleList)]
    return {f"{name}.{number}": block for name, blocks in lists for number, block in enumerate(blocks)}


def quantize_layers(network: nn.Module, precision: str | None) -> None:
    """Give a transformer or a text encoder the layers in float8 that a precision has, if any."""
    for path, kind in layers_to_quantize(network, precision).items():
        layer: Any = network.get_submodule(path)
        network.set_submodule(path, kind(layer))


def layers_to_quantize(network: nn.Module, precision: str | None) -> dict[str, type[Float8Linear]]:
    """Return the paths of the linear layers that a precision has yet to quantize, each with its new class."""
    if _is_quantized(network):
        return {}
    if precision == FLOAT8_PRODUCTS and not is_encoder(network):
        return dict.fromkeys(_fp8_matmul_layers(network), Float8Linear)
    if precision in (FLOAT8, FLOAT8_PRODUCTS):
        return dict.fromkeys(_fp8_storage_layers(network), DequantizingLinear)
    return {}


def _is_quantized(network: nn.Module) -> bool:
    """Return whether a network is in GGUF, int8 or NVFP4. Its file has chosen which layers are not quantized."""
    has_quantizer = getattr(network, "hf_quantizer", None) is not None
    return has_quantizer or any(isinstance(layer, QuantizedLinear) for layer in network.modules())


def _fp8_matmul_layers(transformer: nn.Module) -> list[str]:
    """Return the linear layers of a transformer's blocks that a GPU can multiply in float8."""
    found: list[str] = []
    for name, block in blocks_of(transformer).items():
        for path, layer in block.named_modules(prefix=name):
            if type(layer) is not nn.Linear or is_exempt_from_fp8(transformer, path):
                continue
            if layer.in_features % FP8_DIM_MULTIPLE == 0 and layer.out_features % FP8_DIM_MULTIPLE == 0:
                found.append(path)
    return found


def is_exempt_from_fp8(transformer: Any, path: str) -> bool:
    """Return whether diffusers declares a layer of a transformer unfit for float8."""
    from diffusers.hooks.layerwise_casting import DEFAULT_SKIP_MODULES_PATTERN

    declared = (*(transformer._skip_layerwise_casting_patterns or ()), *(transformer._keep_in_fp32_modules or ()))
    return any(re.search(pattern, path) for pattern in (*DEFAULT_SKIP_MODULES_PATTERN, *declared))


def is_encoder(network: nn.Module) -> bool:
    """Return whether a network is one of transformers', and not of diffusers'."""
    return hasattr(network, "get_output_embeddings")


def _fp8_storage_layers(network: nn.Module) -> list[str]:
    """Return the linear layers that `precision: float8` quantizes in a transformer or a text encoder."""
    exempt = _exempt_in_encoder(network) if is_encoder(network) else _exempt_in_transformer(network)
    inside = tuple(f"{path}." for path in exempt)
    linear = [path for path, layer in network.named_modules() if type(layer) is nn.Linear]
    return [path for path in linear if not f"{path}.".startswith(inside)]


def _exempt_in_transformer(transformer: Any) -> list[str]:
    """Return the layers that diffusers declares unfit, and the one that tells pipelines the network's dtype."""
    in_float32 = transformer._keep_in_fp32_modules or ()
    names = (name for name, _ in transformer.named_parameters())
    first = next(name for name in names if not any(part in name for part in in_float32))
    declared = [path for path, _ in transformer.named_modules() if is_exempt_from_fp8(transformer, path)]
    return [first.rpartition(".")[0], *declared]


def _exempt_in_encoder(encoder: Any) -> list[str]:
    """Return the layers of a text encoder that must not be quantized, beside its embeddings.

    The head may share their weights. The first layer tells pipelines the network's dtype. T5's class declares the last layer of each
    feed-forward, and casts activations to the dtype in which that is stored.
    """
    # The declaration has no public name.
    declared = encoder._keep_in_fp32_modules or ()
    head = encoder.get_output_embeddings()
    first = next(encoder.named_parameters())[0].rpartition(".")[0]
    return [path for path, layer in encoder.named_modules() if path == first or layer is head or path.rpartition(".")[2] in declared]


def prepare_encoder(encoder: Any, options: ComputeOptions, *, device: torch.device) -> Any:
    """Apply the options in place and return the text encoder. Raises ConfigError."""
    from diffusers.hooks.group_offloading import apply_group_offloading

    check_device(options, device)
    quantize_layers(encoder, options.precision)
    if options.offload in (GROUP_OFFLOAD, CONDITIONING_OFFLOAD):
        # Without a CUDA stream: that learns the order of layers from a pass through all of them, and prompts without images skip some.
        apply_group_offloading(encoder, onload_device=device, offload_type="leaf_level")
        return encoder
    return encoder.to(device)


def offload_blocks(transformer: Any, device: torch.device, *, in_stream: bool) -> None:
    """Keep blocks in RAM and move each to the device when it is needed; with `in_stream` while the block before still works.

    A block is pinned only on its way. PyTorch rounds pinned tensors up to powers of two, so Wan 14B's 28 GB would take 43 GB for good.
    """
    transformer.enable_group_offload(
        onload_device=device,
        offload_type="block_level",
        num_blocks_per_group=1,
        use_stream=in_stream,
        record_stream=in_stream,
        low_cpu_mem_usage=True,
    )
