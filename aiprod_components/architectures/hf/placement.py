"""Put a loaded network on its device, in the precision and the way that the options say."""

import re
from typing import Any

import torch
from torch import nn

from aiprod_components.architectures.hf.options import ComputeOptions
from aiprod_components.errors import UnsupportedOptionError
from aiprod_components.families.options import FLOAT8, GROUP, PRODUCTS
from aiprod_components.kernels.float8 import MULTIPLE, NARROW, Float8Linear, multiplies


def check_device(options: ComputeOptions, device: torch.device) -> None:
    """Raise UnsupportedOptionError for options that the device does not support.

    `float8` needs no card that computes with it: weights are only kept so, and widened before use. A CPU widens for `float8_products` too.
    """
    if options.offload == GROUP and device.type != "cuda":
        raise UnsupportedOptionError(
            f"offload: group spares a CUDA card, and the device is {device.type}; leave offload out, or give the stage num_gpus"
        )
    if options.precision == PRODUCTS and device.type == "cuda" and not multiplies(device):
        raise UnsupportedOptionError(
            f"precision {PRODUCTS} needs a card that multiplies float8 by rows, such as an H100; for this one set precision: {FLOAT8}"
        )
    if options.precision in (FLOAT8, PRODUCTS) and device.type == "mps":
        raise UnsupportedOptionError(
            f"precision {options.precision} does not exist on Apple's GPU (MPS); set precision: bfloat16, or AIPROD_DEVICE=cpu"
        )


def place_transformer(transformer: Any, options: ComputeOptions, *, device: torch.device) -> Any:
    """Move any transformer of diffusers to the device, in the precision and the way that the options say. Raises ConfigError."""
    check_device(options, device)
    if device.type == "mps":
        _narrow_buffers(transformer)
    is_wide = getattr(transformer, "hf_quantizer", None) is None  # GGUF is narrow already
    if options.precision == FLOAT8 and is_wide:
        # Before the transformer moves to the GPU, which may have no room for the original precision.
        transformer.enable_layerwise_casting(storage_dtype=NARROW, compute_dtype=options.dtype)
    if options.precision == PRODUCTS and is_wide:
        multiply_in_float8(transformer)
    if options.offload == GROUP:
        offload_blocks(transformer, device, in_stream=True)
    else:
        transformer.to(device)
    return transformer


def _narrow_buffers(transformer: nn.Module) -> None:
    """Turn buffers of float64, which Apple's GPU lacks, into float32. CogVideoX 2B keeps its positions so, and narrows them before use."""
    for path, buffer in list(transformer.named_buffers()):
        if buffer.dtype == torch.float64:
            owner, _, name = path.rpartition(".")
            setattr(transformer.get_submodule(owner), name, buffer.float())


def blocks_of(transformer: nn.Module) -> dict[str, nn.Module]:
    """Return a transformer's blocks by their paths. They are in lists, whose names differ between models."""
    lists = [(name, child) for name, child in transformer.named_children() if isinstance(child, nn.ModuleList)]
    return {f"{name}.{number}": block for name, blocks in lists for number, block in enumerate(blocks)}


def multiply_in_float8(transformer: nn.Module) -> None:
    """Replace the linear layers of a transformer's blocks by those in float8."""
    paths = [path for name, block in blocks_of(transformer).items() for path, _ in block.named_modules(prefix=name)]
    for path in [path for path in paths if not stays_wide(transformer, path)]:
        layer = transformer.get_submodule(path)
        if type(layer) is nn.Linear and not layer.in_features % MULTIPLE and not layer.out_features % MULTIPLE:
            transformer.set_submodule(path, Float8Linear(layer))


def stays_wide(transformer: Any, path: str) -> bool:
    """Return whether diffusers declares a layer of a transformer unfit for float8."""
    from diffusers.hooks.layerwise_casting import DEFAULT_SKIP_MODULES_PATTERN

    declared = (*(transformer._skip_layerwise_casting_patterns or ()), *(transformer._keep_in_fp32_modules or ()))
    return any(re.search(pattern, path) for pattern in (*DEFAULT_SKIP_MODULES_PATTERN, *declared))


def is_encoder(network: nn.Module) -> bool:
    """Return whether a network is one of transformers', and not of diffusers'."""
    return hasattr(network, "get_output_embeddings")


def layers_in_float8(network: nn.Module) -> list[str]:
    """Return the linear layers that `precision: float8` narrows in a transformer or a text encoder."""
    layers = dict(network.named_modules())
    wide = _wide_layers(network) if is_encoder(network) else [path for path in layers if stays_wide(network, path)]
    inside = tuple(f"{path}." for path in wide)
    return [path for path, layer in layers.items() if isinstance(layer, nn.Linear) and not f"{path}.".startswith(inside)]


def _wide_layers(encoder: Any) -> list[str]:
    """Return the layers of a text encoder that must stay wide, beside its embeddings.

    The head may share their weights. The first layer tells pipelines the network's dtype. T5's class declares the last layer of each
    feed-forward, and casts activations to the dtype in which that is stored.
    """
    declared, head = encoder._keep_in_fp32_modules or (), encoder.get_output_embeddings()  # the declaration has no public name
    first = next(encoder.named_parameters())[0].rpartition(".")[0]
    return [path for path, layer in encoder.named_modules() if path == first or layer is head or path.rpartition(".")[2] in declared]


def store_encoder_in_float8(encoder: Any, *, dtype: torch.dtype) -> None:
    """Store the layers of one of transformers' networks in float8. Embeddings stay: Gemma's scale of 62 would become 64."""
    from diffusers.hooks.layerwise_casting import apply_layerwise_casting

    apply_layerwise_casting(
        encoder,
        storage_dtype=NARROW,
        compute_dtype=dtype,
        skip_modules_pattern=tuple(f"^{re.escape(path)}$" for path in _wide_layers(encoder)),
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


def offload_blocks(transformer: Any, device: torch.device, *, in_stream: bool) -> None:
    """Keep blocks in main memory and move each to the device when it is needed; with `in_stream` while the block before still works.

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
