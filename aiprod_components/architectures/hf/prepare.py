"""Apply a model's options to a diffusers transformer: placement, attention backend, `torch.compile` and CUDA graphs."""

from typing import Any

import torch
from torch import nn

from aiprod_components.architectures.hf.attention import choose_attention, use_attention
from aiprod_components.architectures.hf.options import ComputeOptions
from aiprod_components.architectures.hf.placement import blocks_of, place_transformer
from aiprod_components.kernels.graphs import graph_blocks

# How many times `torch.compile` may compile one block. A block is compiled anew for each kind of forward pass,
# batch size, shape of timesteps and set of LoRAs, and again with dynamic sizes. That can exceed PyTorch's default
# limit of 8, after which the block would silently run uncompiled.
RECOMPILE_LIMIT = 64


def prepare_transformer(transformer: Any, options: ComputeOptions, *, device: torch.device, move_to_device: bool = True) -> Any:
    """Apply the options in place, and return the transformer. Raises ConfigError.

    The option `cache`, which skips blocks, is not applied here.
    With `move_to_device=False`, the transformer stays in RAM, and the caller moves it to the device.
    With the option `compile`, the caller must call `LoraFuser.install_all_hooks` before the first forward pass.
    """
    backend = choose_attention(options.attention, device, dtype=options.dtype)
    place_transformer(transformer, options, device=device if move_to_device else torch.device("cpu"))
    use_attention(transformer, backend, device=device, has_graphs=options.cuda_graphs)
    if options.compile:
        compile_blocks(transformer)
    if options.cuda_graphs:
        graph_blocks(transformer, blocks_of(transformer).values(), device=device)
    return transformer


def compile_blocks(transformer: nn.Module) -> None:
    """Compile each block. Blocks of the same class share their compiled code.

    Diffusers' `compile_repeated_blocks` does the same, but Mochi and CogVideoX declare no blocks for it.

    `fullgraph=True` cannot be used, for two reasons. LTX-2 branches on a tensor's value. And when a prompt's
    padding is dropped, tensor shapes depend on the values of the attention mask.
    """
    torch.compiler.config.recompile_limit = max(torch.compiler.config.recompile_limit, RECOMPILE_LIMIT)
    for block in blocks_of(transformer).values():
        block.compile()
