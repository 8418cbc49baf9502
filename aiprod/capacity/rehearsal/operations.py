"""Estimate the FLOPs, the memory traffic and the time of the GPU kernel behind a PyTorch operation."""

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, NamedTuple

import torch
from torch import Tensor
from torch.utils.flop_counter import flop_registry

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.timing.measured_gpu import Precision
from aiprod.capacity.timing.speeds import DEFAULT_BACKEND, MASKED_BACKEND, TRITON_BACKEND, KernelKind

ATTENTION = "scaled_dot_product_attention"  # the name of PyTorch's attention operation


class Operation(NamedTuple):
    """Describes one GPU kernel."""

    flops: int  # FLOPs of a matmul, convolution or attention; 0 for any other kernel
    moved_bytes: int  # the bytes of GPU memory that the kernel reads and writes
    name: str = ""  # the name of the PyTorch operation
    precision: Precision = "16 bits"
    backend: str = DEFAULT_BACKEND  # the attention backend; it matters only for attention
    is_fused: bool = False  # it is one of our fused Triton kernels
    is_replayed: bool = False  # it is part of a CUDA graph, so the CPU does not launch it separately

    @property
    def kind(self) -> KernelKind:
        """The kind of kernel, which decides how fast a GPU runs it. "product" means a matmul, and "memory" a kernel without FLOPs."""
        if not self.flops:
            return "memory"
        # Our fused attention kernels are not named ATTENTION. The second test finds them, because only attention ever has
        # a backend other than the default.
        if self.name == ATTENTION or self.backend != DEFAULT_BACKEND:
            return "attention"
        return "convolution" if "conv" in self.name else "product"

    def seconds(self, gpu: GPUKind) -> float:
        """Return how long the kernel takes on a GPU, or nan if the GPU's speed is unknown."""
        if gpu.speeds is None:
            return math.nan
        return gpu.speeds.kernel_seconds(
            self.kind, flops=self.flops, moved_bytes=self.moved_bytes, precision=self.precision, backend=self.backend
        )

    def launch_seconds(self, gpu: GPUKind) -> float:
        """Return how long the CPU takes to launch the kernel."""
        if gpu.speeds is None:
            return math.nan
        return 0.0 if self.is_replayed else gpu.speeds.host_seconds(is_fused=self.is_fused)


# The launch of one transformer block's CUDA graph. It takes as much CPU time as the launch of a fused kernel.
CUDA_GRAPH_LAUNCH = Operation(0, 0, "replay", is_fused=True)


def fuse_operations(plain: Mapping[Operation, int], name: str, *, moved_bytes: int) -> Operation:
    """Return the fused Triton kernel that replaces several operations. Only the FLOPs of attention are counted.

    `plain` maps each replaced operation to the number of times that it runs.
    """
    attentions = {each: count for each, count in plain.items() if each.kind == "attention"}
    if not attentions:
        return Operation(0, moved_bytes, name, is_fused=True)
    flops = sum(each.flops * count for each, count in attentions.items())
    return Operation(flops, moved_bytes, name, next(iter(attentions)).precision, TRITON_BACKEND, is_fused=True)


def _attention_flops(args: Sequence[Any], result: Tensor) -> int:
    queries, keys = args[:2]
    return 2 * (queries.numel() + result.numel()) * keys.shape[-2]


def _product_flops(args: Sequence[Any], result: Tensor) -> int:
    return 2 * result.numel() * args[1].shape[-1]


# The products for which PyTorch has no formula.
FLOP_FORMULAS: Mapping[str, Callable[[Sequence[Any], Tensor], int]] = {
    ATTENTION: _attention_flops,
    **dict.fromkeys(("linear", "addmm_", "baddbmm_", "_addmm_activation"), _product_flops),
}
# One kernel each on CUDA, although the meta device would take them apart.
SINGLE_KERNEL_OPS = {"rms_norm", "layer_norm", "silu", "silu_", "gelu"}


def name_of(func: Any) -> str:
    return func.__name__.partition(".")[0]


def is_one_kernel(func: Any) -> bool:
    """Return whether an operation is counted whole, even where PyTorch can decompose it."""
    name = name_of(func)
    is_product = name in FLOP_FORMULAS or func._overloadpacket in flop_registry
    return is_product or name in SINGLE_KERNEL_OPS or "upsample" in name


def count_flops(func: Any, args: Sequence[Any], kwargs: Mapping[str, Any], result: Any) -> int:
    """Return the floating-point operations of a product, and 0 for any other operation. `result` is its whole result."""
    if (own := FLOP_FORMULAS.get(name_of(func))) is not None:
        return own(args, result)
    formula = flop_registry.get(func._overloadpacket)
    return 0 if formula is None else int(formula(*args, **kwargs, out_val=result))


def count_bytes(tensors: Iterable[Tensor]) -> int:
    """Return the memory that tensors cover. A broadcast dimension counts once."""
    total = 0
    for tensor in tensors:
        sizes = zip(tensor.shape, tensor.stride(), strict=True)
        total += tensor.itemsize * math.prod(size for size, stride in sizes if stride or not size)
    return total


def backend_of(name: str, args: Sequence[Any], kwargs: Mapping[str, Any]) -> str:
    """Return the backend that torch chooses for an operation."""
    masks = (*args[3:4], kwargs.get("attn_mask"))
    return MASKED_BACKEND if name == ATTENTION and any(mask is not None for mask in masks) else DEFAULT_BACKEND


def precision_of(name: str, dtype: torch.dtype, *, allows_tf32: bool) -> Precision:
    """Return the precision in which a GPU computes a matmul or convolution whose result has this dtype.

    PyTorch convolves float32 as TF32. It multiplies matrices so only where a stage allows it.
    """
    if name == "_scaled_mm":
        return "float8"
    if dtype.itemsize <= 2:
        return "16 bits"
    is_tf32 = "conv" in name or (allows_tf32 and name != ATTENTION)
    return "tf32" if is_tf32 else "float32"
