"""List the known GPUs with their memory and speed, and look one up by name or by memory size.

A GPU can also be read from a report: the file with the speeds that `aiprod doctor --gpu` has measured.
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property

from aiprod.capacity.timing.measured_gpu import MeasuredGPU, Precision, is_report, read_report
from aiprod.capacity.timing.speeds import COPY_BYTES_PER_SECOND, DEFAULT_BACKEND, Generation, Speeds, speeds_of_sheet
from aiprod_components.devices.vae_memory import ALLOCATOR_OVERHEAD, CUDA_CONTEXT_GB, nccl_buffer_bytes
from aiprod_components.errors import InvalidRequestError


@dataclass(frozen=True)
class GPUKind:
    """Describes a GPU model: its memory and, where known, its speed."""

    name: str
    memory_gb: float  # what CUDA can use, in 10⁹ bytes
    # The speeds from the data sheet. TFLOP/s are the peak for dense matrices. Where a precision has no value, the
    # speed of float32 is used.
    tflops: float | None = None  # TFLOP/s in BF16 and FP16
    bandwidth: float | None = None  # memory bandwidth in GB/s
    tf32: float | None = None  # TFLOP/s
    float32: float | None = None  # TFLOP/s
    float8: float | None = None  # TFLOP/s
    price: float = 0.0  # an example price in dollars an hour, used if the user gives no price
    has_bfloat16: bool = True
    generation: Generation | None = None  # its architecture, such as Hopper
    # The fraction of the peak TFLOP/s that large matmuls reach at the GPU's power limit. It is above 1 for a GPU that
    # runs faster than its rated clock.
    sustained: float = 1.0
    nvlink: float | None = None  # the GB/s that it can send to the other GPUs of its machine; None without NVLink
    measured: MeasuredGPU | None = field(default=None, hash=False)  # measured speeds, which replace those of the data sheet
    report: str | None = None  # path of the file that `measured` comes from
    sold_as: float | None = None  # the advertised memory size, such as 80 for an H100; it counts GiB, and includes reserved memory

    @property
    def nominal_gb(self) -> float:
        """The advertised memory size."""
        return self.sold_as or self.memory_gb

    @cached_property
    def timing_key(self) -> str:
        """The key under which timings for this GPU are stored.

        For a measured GPU, the key is the path of its report. Otherwise it is the name of the most similar GPU in
        `GPUS`: the one with the nearest memory size, among those with the same speeds, or else among all.
        """
        if self.measured is not None:
            return self.report or self.name
        same_speed = [each for each in GPUS if (each.tflops, each.bandwidth) == (self.tflops, self.bandwidth)]
        return min(same_speed or GPUS, key=lambda each: abs(each.memory_gb - self.memory_gb)).name

    def fits(self, peak_bytes: float, *, processes: int = 1) -> bool:
        """Return whether this many processes fit on the GPU, if together they need `peak_bytes`."""
        return peak_bytes * ALLOCATOR_OVERHEAD / 1e9 + processes * CUDA_CONTEXT_GB <= self.memory_gb

    def exchange_bytes(self, group_sizes: Iterable[int]) -> float:
        """Return the bytes of NCCL's buffers on a rank that computes in groups of these sizes."""
        return sum(nccl_buffer_bytes(size, has_nvlink=self.nvlink is not None) for size in group_sizes)

    @cached_property
    def speeds(self) -> Speeds | None:
        """The speeds that large kernels reach on it, or None if they are unknown."""
        if (own := self.measured) is not None:
            return Speeds(own.products, own.attention, own.convolution, own.bandwidth, own.copy_speed, own.launch_seconds)
        if self.tflops is None or self.bandwidth is None or self.generation is None:
            return None
        sheet: dict[Precision, float | None] = {"16 bits": self.tflops, "tf32": self.tf32, "float32": self.float32, "float8": self.float8}
        peaks: dict[Precision, float] = {precision: peak for precision, peak in sheet.items() if peak}
        return speeds_of_sheet(peaks, bandwidth=self.bandwidth, sustained=self.sustained, generation=self.generation)

    def seconds(self, *, flops: float, moved_bytes: float, precision: Precision = "16 bits") -> float:
        """Return how long a kernel with these FLOPs and moved bytes takes, or nan if the GPU's speed is unknown."""
        if self.speeds is None:
            return float("nan")
        return self.speeds.kernel_seconds(
            "product" if flops else "memory", flops=flops, moved_bytes=moved_bytes, precision=precision, backend=DEFAULT_BACKEND
        )

    def copy_seconds(self, nbytes: float) -> float:
        """Return how long this many bytes take from RAM to the GPU."""
        return nbytes / (COPY_BYTES_PER_SECOND if self.speeds is None else 1e9 * self.speeds.copy_gb_per_second)


# Sorted by memory, as CUDA reports it, rounded down. A lookup by advertised size returns the first GPU that has it.
GPUS = (
    GPUKind("L4", 23.6, 121, 300, 60, 30.3, 242, price=0.80, generation="Ada", sustained=0.47, sold_as=24),
    GPUKind("RTX 4090", 25.2, 165.2, 1008, 82.6, 82.6, 330.3, price=0.70, generation="Ada", sustained=0.96, sold_as=24),
    GPUKind("RTX 5090", 33.6, 209.5, 1792, 104.8, 104.8, 419, price=0.90, generation="GeForce 50", sustained=1.07, sold_as=32),
    GPUKind("L40S", 47.6, 362, 864, 183, 91.6, 733, price=1.95, generation="Ada", sustained=0.74, sold_as=48),
    GPUKind("H100", 85, 989, 3350, 495, 67, 1979, price=3.95, generation="Hopper", sustained=0.78, nvlink=450, sold_as=80),
    GPUKind("A100", 85, 312, 2039, 156, 19.5, price=2.50, generation="Ampere", sustained=0.83, nvlink=300, sold_as=80),
    GPUKind("RTX PRO 6000", 101.9, 503.8, 1792, 251.9, 126, 1007.6, price=3.00, generation="RTX PRO", sustained=0.83, sold_as=96),
    GPUKind("H200", 150, 989, 4800, 495, 67, 1979, price=4.55, generation="Hopper", sustained=0.78, nvlink=450, sold_as=141),
    GPUKind("B200", 191.5, 2250, 8000, 1100, 75, 4500, price=6.25, generation="Blackwell", sustained=0.64, nvlink=900, sold_as=180),
)
# Only for plans of training: no layout is made for them. They compute in float32, since training has no float16.
OLDER_GPUS = (
    GPUKind("GTX 1070", 8, 6.5, 256, float32=6.5, has_bfloat16=False),
    GPUKind("T4", 16, 65, 320, float32=8.1, has_bfloat16=False),
)
SIZE = re.compile(r"(?<![a-z\d,.])(\d+(?:\.\d+)?)\s*g(?:(i?)b)?\b", re.IGNORECASE)  # an A10G is no GPU of 10 GB
BARE_SIZE = re.compile(r"\s*\d{1,3}(\.\d+)?\s*")  # longer numbers are names, such as 4090


def format_bytes(size: float) -> str:
    return f"{size / 1e9:.1f} GB" if size >= 1e9 else f"{size / 1e6:.0f} MB"


def kind_of_measured(measured: MeasuredGPU, *, report: str | None = None) -> GPUKind:
    """Return the kind of a measured GPU. Its price and its link are those of the known GPU with its name."""
    known = _named_in(measured.name, GPUS)
    return GPUKind(
        measured.name,
        measured.memory_gb,
        tflops=measured.products["16 bits"],
        bandwidth=measured.bandwidth,
        price=0.0 if known is None else known.price,
        has_bfloat16=measured.has_bfloat16,
        nvlink=link_of(measured.name),
        measured=measured,
        report=report,
    )


def link_of(name: str) -> float | None:
    """Return the `nvlink` of the known GPU with this name."""
    known = _named_in(name, GPUS)
    return None if known is None else known.nvlink


def _named_in(text: str, gpus: Sequence[GPUKind]) -> GPUKind | None:
    for gpu in gpus:
        name = r"[\s_-]*".join(gpu.name.split()[1:] or [gpu.name])  # without RTX or GTX
        if re.search(rf"{name}(?!\d)", text, re.IGNORECASE):  # an L40 is no L4
            return gpu
    return None


def find_gpu(text: str, *, also: Sequence[GPUKind] = ()) -> GPUKind:
    """Return the GPU of this name, with this memory, such as 80GB, or with both. Raises InvalidRequestError for another text.

    The memory that a known GPU is sold with stands for its true one. The GPUs in `also` are known by their names too.
    A path that ends in .json is a report of `aiprod doctor --gpu`.
    """
    if is_report(text):
        return kind_of_measured(read_report(text.strip()), report=text.strip())
    found = [(text, "")] if BARE_SIZE.fullmatch(text) else SIZE.findall(text)
    sizes = [round(float(size) * 2**30 / 1e9, 1) if is_binary else float(size) for size, is_binary in found if float(size)]
    if (gpu := _named_in(text, (*GPUS, *also))) is not None:
        if not sizes or sizes[-1] in (gpu.memory_gb, gpu.sold_as):
            return gpu
        return replace(gpu, name=f"{gpu.name} of {sizes[-1]:.4g} GB", memory_gb=sizes[-1], sold_as=None)
    if not sizes:
        names = ", ".join(gpu.name for gpu in (*GPUS, *also))
        way_out = f"it is one of {names}, or its memory, such as 80GB, or the .json report of `aiprod doctor --gpu`"
        raise InvalidRequestError(f"card {text!r} is unknown; {way_out}", field="card")
    if not (SIZE.fullmatch(text.strip()) or BARE_SIZE.fullmatch(text)):
        # Its speed is not that of a known GPU with the same memory.
        return GPUKind(text.strip(), sizes[-1], has_bfloat16=_named_in(text, OLDER_GPUS) is None)
    return next((gpu for gpu in GPUS if gpu.sold_as == sizes[0]), GPUKind(f"a GPU of {sizes[0]:g} GB", sizes[0]))
