"""Compute the temporary memory of a 3D convolution on a CPU, which a rehearsal on the meta device cannot observe.

PyTorch runs such a convolution in the library oneDNN. Its kernels read channels in blocks as wide as a vector register.
oneDNN copies tensors with another layout into this blocked layout, and frees the copies before it returns.
"""

import torch
from torch import Tensor

BLOCK_CHANNELS = 16 if torch.backends.cpu.get_cpu_capability() == "AVX512" else 8  # float32 values per vector register


def layout_of(inputs: Tensor, weight: Tensor) -> torch.memory_format:
    """Return the memory format in which PyTorch passes the input and the weights to oneDNN, and gets the result."""
    # Axis 1 is the channels. One channels-last tensor is enough for PyTorch to use that format for both.
    is_channels_last = any(each.stride(1) == 1 and not each.is_contiguous() for each in (inputs, weight))
    return torch.channels_last_3d if is_channels_last else torch.contiguous_format


def workspace(inputs: Tensor, weight: Tensor, result: Tensor) -> int:
    """Return the peak bytes that a convolution holds beyond its input, its weights and its result."""
    layout = layout_of(inputs, weight)
    # PyTorch first copies the input and the weights into that format, unless they have it already.
    converted = sum(each.nbytes for each in (inputs, weight) if not each.is_contiguous(memory_format=layout))
    # `_blocked_bytes(tensor, *axes)` is the size of a copy whose channel axes are blocked. A weight has output channels on
    # axis 0 and input channels on axis 1. The input and the result have their channels on axis 1.
    if layout == torch.channels_last_3d:  # oneDNN uses input and result in place, and copies only the weights
        return converted + _blocked_bytes(weight, 0)
    # Otherwise it makes blocked copies of input and weights. An input with fewer channels than a block needs no copy.
    copies = _blocked_bytes(weight, 0) if inputs.shape[1] < BLOCK_CHANNELS else _blocked_bytes(inputs, 1) + _blocked_bytes(weight, 0, 1)
    # The result is computed in a blocked buffer too. The result's own tensor is allocated only after the copies are
    # freed. So the copies add to the peak only by the amount that they exceed the result's size.
    return max(converted + copies - result.nbytes, 0) + _blocked_bytes(result, 1)


def _blocked_bytes(tensor: Tensor, *axes: int) -> int:
    """Return the bytes of a copy in which these axes are padded to a multiple of BLOCK_CHANNELS."""
    # `-size % BLOCK_CHANNELS` is the distance from `size` up to the next multiple of BLOCK_CHANNELS.
    shape = torch.Size(size + -size % BLOCK_CHANNELS if axis in axes else size for axis, size in enumerate(tensor.shape))
    return shape.numel() * tensor.element_size()
