"""Estimate how long a kernel takes inside a network, from a GPU's data sheet or from its measured speeds.

The sources of the figures below are in benchmarks/gpu-times.md, under "How seconds are computed".
`python -m benchmarks.sizing.true_size published` compares the estimates with times that others have published.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal

from aiprod.capacity.timing.measured_gpu import Precision

# GPU architectures. GeForce 50 and RTX PRO are the smaller Blackwell chips, whose attention speeds differ from the B200's.
Generation = Literal["Ampere", "Ada", "Hopper", "Blackwell", "GeForce 50", "RTX PRO"]
# The kind of a kernel. "product" is a matmul. "memory" is a kernel without a matmul, which is limited by memory bandwidth.
KernelKind = Literal["product", "attention", "convolution", "memory"]
# Names of attention backends.
DEFAULT_BACKEND = "default"  # the attention backend that torch chooses
MASKED_BACKEND = "masked"  # the backend that torch chooses for attention with a mask
# Our block-sparse Triton kernel uses FlashAttention 2's method, so it is assumed to be as fast as this backend.
TRITON_BACKEND = "flash"

# Inside a network, kernels are slower than in isolation. They reach these fractions of the isolated FLOP/s and memory bandwidth.
# Both values were fitted to published times.
ARITHMETIC_EFFICIENCY = 0.85
BANDWIDTH_EFFICIENCY = 0.59

# The speed of each attention backend in isolation, as a fraction of the GPU's sustained 16-bit matmul speed.
# "sage" can exceed 1 because it computes in 8 bits. Blackwell's default entry was fitted to published times.
ATTENTION_FRACTIONS: Mapping[Generation, Mapping[str, float]] = {
    "Ampere": {DEFAULT_BACKEND: 0.77, "flash": 0.77, "efficient": 0.48},
    "Ada": {DEFAULT_BACKEND: 0.9, "flash": 0.9, "efficient": 0.57, "sage": 1.9},
    "Hopper": {DEFAULT_BACKEND: 0.77, "cudnn": 0.77, "flash": 0.48, "flash3": 0.84, "sage": 0.84},
    "Blackwell": {DEFAULT_BACKEND: 1.02, "cudnn": 1.02, "flash": 0.3},
    "GeForce 50": {DEFAULT_BACKEND: 0.83, "flash": 0.83, "efficient": 0.53, "sage": 2.5},
    "RTX PRO": {DEFAULT_BACKEND: 0.83, "flash": 0.83, "efficient": 0.53, "sage": 1.6},
}
CONVOLUTION_FRACTION = 0.875  # the speed of convolutions, also as a fraction of the sustained 16-bit matmul speed
FLOAT8_FRACTION = 0.9  # if 16-bit matmuls reach 70% of their peak speed, FP8 matmuls reach 0.9 * 70% of theirs
BANDWIDTH_FRACTION = 0.9  # the fraction of the data sheet's GPU memory bandwidth that a kernel reaches in isolation

MIN_KERNEL_SECONDS = 5e-6  # the shortest time of any GPU kernel
COPY_BYTES_PER_SECOND = 10e9  # assumed for copies to the GPU from RAM that is not pinned

# LAUNCH_SECONDS is the CPU time to launch the smallest operation. Inside a network, Python's overhead adds to it: a
# plain PyTorch operation takes PLAIN_LAUNCH_FACTOR times as long, and a fused kernel FUSED_LAUNCH_FACTOR times.
# All three were measured on a 2 GHz Xeon, with one block of LTX-2.3 on `testbed/null_gpu`, which computes nothing.
LAUNCH_SECONDS = 5e-6
PLAIN_LAUNCH_FACTOR = 7
FUSED_LAUNCH_FACTOR = 45


@dataclass(frozen=True)
class Speeds:
    """Holds the speeds that isolated large kernels sustain on a GPU."""

    matmul_tflops: Mapping[Precision, float]
    attention_tflops: Mapping[str, float]  # by backend
    convolution_tflops: float  # in 16 bits
    memory_gb_per_second: float  # the bandwidth of GPU memory
    copy_gb_per_second: float = COPY_BYTES_PER_SECOND / 1e9  # from RAM to the GPU
    launch_seconds: float = LAUNCH_SECONDS

    def kernel_seconds(self, kind: KernelKind, *, flops: float, moved_bytes: float, precision: Precision, backend: str) -> float:
        """Return the seconds of a network's kernel: those of its arithmetic or its memory, whichever is slower."""
        moving = moved_bytes / (self.memory_gb_per_second * 1e9)
        if kind == "memory":
            return max(moving / BANDWIDTH_EFFICIENCY, MIN_KERNEL_SECONDS)
        computing = flops / (self._tflops(kind, precision, backend) * 1e12 * ARITHMETIC_EFFICIENCY)
        return max(computing, moving, MIN_KERNEL_SECONDS)

    def host_seconds(self, *, is_fused: bool) -> float:
        """Return the seconds that the host takes to launch a network's kernel."""
        return self.launch_seconds * (FUSED_LAUNCH_FACTOR if is_fused else PLAIN_LAUNCH_FACTOR)

    def _tflops(self, kind: KernelKind, precision: Precision, backend: str) -> float:
        products = self.matmul_tflops.get(precision, self.matmul_tflops["float32"])
        if kind == "convolution":
            return self.convolution_tflops * products / self.matmul_tflops["16 bits"]
        if kind == "attention" and precision == "16 bits":
            return self._attention(backend)
        return products

    def _attention(self, backend: str) -> float:
        """A backend without a figure counts as the default one, and a GPU without any attends in float32."""
        default = self.attention_tflops.get(DEFAULT_BACKEND, self.matmul_tflops["float32"])
        if backend != MASKED_BACKEND:
            return self.attention_tflops.get(backend, default)
        # FlashAttention takes no mask.
        others = [self.attention_tflops[name] for name in ("cudnn", "efficient") if name in self.attention_tflops]
        return min(default, max(others, default=default))


def speeds_of_sheet(peaks: Mapping[Precision, float], *, bandwidth: float, sustained: float, generation: Generation) -> Speeds:
    """Return the speeds of a GPU that sustains this fraction of its peak TFLOP/s."""
    products: dict[Precision, float] = {precision: sustained * peak for precision, peak in peaks.items()}
    if "float8" in products:
        products["float8"] *= FLOAT8_FRACTION
    attention = {backend: fraction * products["16 bits"] for backend, fraction in ATTENTION_FRACTIONS[generation].items()}
    return Speeds(products, attention, CONVOLUTION_FRACTION * products["16 bits"], BANDWIDTH_FRACTION * bandwidth)
