"""Compute the temporary memory that oneDNN takes for a 3D convolution on a CPU.

Its kernels read channels in blocks as wide as a vector register. It copies tensors into that layout if they have another, and frees the
copies before it returns.
"""

import torch
from torch import Tensor

BLOCK = 16 if torch.backends.cpu.get_cpu_capability() == "AVX512" else 8  # float32 values per vector register


def layout_of(given: Tensor, weight: Tensor) -> torch.memory_format:
    """Return the layout in which PyTorch hands input and weights to oneDNN, and gets the result."""
    is_last = any(each.stride(1) == 1 and not each.is_contiguous() for each in (given, weight))
    return torch.channels_last_3d if is_last else torch.contiguous_format


def workspace(given: Tensor, weight: Tensor, made: Tensor) -> int:
    """Return the peak bytes that a convolution holds beyond its input (`given`), its weights and its result (`made`)."""
    layout = layout_of(given, weight)
    handed = sum(each.nbytes for each in (given, weight) if not each.is_contiguous(memory_format=layout))
    if layout == torch.channels_last_3d:  # input and result are used where they lie
        return handed + _blocked(weight, 0)
    # An input of fewer channels than a block is read as it is.
    copies = _blocked(weight, 0) if given.shape[1] < BLOCK else _blocked(given, 1) + _blocked(weight, 0, 1)
    # The result is computed in blocks too, and gets its own memory when the copies are freed.
    return max(handed + copies - made.nbytes, 0) + _blocked(made, 1)


def _blocked(tensor: Tensor, *axes: int) -> int:
    """Return the bytes of a copy in which these axes are filled up to whole blocks."""
    shape = torch.Size(size + -size % BLOCK if axis in axes else size for axis, size in enumerate(tensor.shape))
    return shape.numel() * tensor.element_size()
