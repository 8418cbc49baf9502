"""Estimate how long a kernel takes inside a network, from a GPU's data sheet or from its measured speeds.

benchmarks/gpu-times.md, "How seconds are computed", has the sources. `python -m benchmarks.sizing.true_size published`
compares the result with published times.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Literal

from aiprod.capacity.timing.measured_gpu import Numbers

Generation = Literal["Ampere", "Ada", "Hopper", "Blackwell", "GeForce 50", "RTX PRO"]  # the last two are Blackwell's small chips
Kind = Literal["product", "attention", "convolution", "memory"]  # the kind of a kernel; "memory" has no matmul
DEFAULT = "default"  # the attention backend that torch chooses
MASKED = "masked"  # the backend that torch chooses for attention with a mask
IN_TRITON = "flash"  # our block-sparse kernel is assumed to be as fast as FlashAttention 2, whose method it uses

# The fractions of an isolated kernel's speed that kernels reach inside a network. Fitted to published times, with Blackwell's default
# attention.
OF_ARITHMETIC = 0.85
OF_BANDWIDTH = 0.59

# The speeds of isolated kernels, as fractions of the GPU's sustained 16-bit matmul speed.
ATTENTION_FRACTIONS: Mapping[Generation, Mapping[str, float]] = {
    "Ampere": {DEFAULT: 0.77, "flash": 0.77, "efficient": 0.48},
    "Ada": {DEFAULT: 0.9, "flash": 0.9, "efficient": 0.57, "sage": 1.9},
    "Hopper": {DEFAULT: 0.77, "cudnn": 0.77, "flash": 0.48, "flash3": 0.84, "sage": 0.84},
    "Blackwell": {DEFAULT: 1.02, "cudnn": 1.02, "flash": 0.3},
    "GeForce 50": {DEFAULT: 0.83, "flash": 0.83, "efficient": 0.53, "sage": 2.5},
    "RTX PRO": {DEFAULT: 0.83, "flash": 0.83, "efficient": 0.53, "sage": 1.6},
}
CONVOLUTION_FRACTION = 0.875
FLOAT8_FRACTION = 0.9  # FP8 reaches this fraction of the peak utilization that 16-bit matmuls sustain
COPY_FRACTION = 0.9  # fraction of the data sheet's memory bandwidth that kernels reach

MIN_SECONDS = 5e-6  # the shortest time of any GPU kernel
COPY_SPEED = 10e9  # bytes a second from RAM that is not pinned; assumed

# The host's time to launch the smallest operation, and its multiples for a plain and a fused one inside a network, with their Python.
# All three are measured on a Xeon of 2 GHz, with a block of LTX-2.3 on the null GPU.
LAUNCH_SECONDS = 5e-6
PLAIN_LAUNCH = 7
FUSED_LAUNCH = 45


@dataclass(frozen=True)
class Speeds:
    """The speeds that isolated large kernels sustain on a GPU, in the units of `MeasuredGPU`."""

    products: Mapping[Numbers, float]
    attention: Mapping[str, float]
    convolution: float
    bandwidth: float
    copy_speed: float = COPY_SPEED / 1e9
    launch_seconds: float = LAUNCH_SECONDS

    def on_gpu(self, kind: Kind, *, flops: float, moved: float, numbers: Numbers, backend: str) -> float:
        """Return the seconds of a network's kernel: those of its arithmetic or its memory, whichever is slower."""
        moving = moved / (self.bandwidth * 1e9)
        if kind == "memory":
            return max(moving / OF_BANDWIDTH, MIN_SECONDS)
        computing = flops / (self._tflops(kind, numbers, backend) * 1e12 * OF_ARITHMETIC)
        return max(computing, moving, MIN_SECONDS)

    def on_host(self, *, is_fused: bool) -> float:
        """Return the seconds that the host takes to launch a network's kernel."""
        return self.launch_seconds * (FUSED_LAUNCH if is_fused else PLAIN_LAUNCH)

    def _tflops(self, kind: Kind, numbers: Numbers, backend: str) -> float:
        products = self.products.get(numbers, self.products["float32"])
        if kind == "convolution":
            return self.convolution * products / self.products["16 bits"]
        if kind == "attention" and numbers == "16 bits":
            return self._attention(backend)
        return products

    def _attention(self, backend: str) -> float:
        """A backend without a figure counts as the default one, and a GPU without any attends in float32."""
        default = self.attention.get(DEFAULT, self.products["float32"])
        if backend != MASKED:
            return self.attention.get(backend, default)
        # FlashAttention takes no mask.
        others = [self.attention[name] for name in ("cudnn", "efficient") if name in self.attention]
        return min(default, max(others, default=default))


def speeds_of_sheet(peaks: Mapping[Numbers, float], *, bandwidth: float, sustained: float, generation: Generation) -> Speeds:
    """Return the speeds of a GPU that sustains this fraction of its peak TFLOP/s."""
    products: dict[Numbers, float] = {numbers: sustained * peak for numbers, peak in peaks.items()}
    if "float8" in products:
        products["float8"] *= FLOAT8_FRACTION
    attention = {backend: fraction * products["16 bits"] for backend, fraction in ATTENTION_FRACTIONS[generation].items()}
    return Speeds(products, attention, CONVOLUTION_FRACTION * products["16 bits"], COPY_FRACTION * bandwidth)
