"""Measure a GPU's matmul, attention, convolution and memory speeds, with the tensor shapes of Wan 2.2 5B's default video.

All inputs are random. With zeros, a GPU would draw less power and run at a higher clock, so it would seem too fast.
"""

import warnings
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from statistics import median
from time import perf_counter

import torch
import torch.nn.functional as F
from torch import Tensor
from torch.nn.attention import SDPBackend, sdpa_kernel

from aiprod.capacity.timing.measured_gpu import MeasuredGPU, Precision
from aiprod.cli.gpu_check.context import CheckContext
from aiprod.cli.gpu_check.measurements import Findings, half_precision_dtype, require_cuda, require_free_memory, rounded, time_call
from aiprod_components.devices.matmul_precision import FULL, TF32, matmul_precision
from aiprod_components.devices.out_of_memory import is_out_of_memory
from aiprod_components.kernels.float8 import narrow, scaled_product, supports_fp8_matmul
from aiprod_components.kernels.frame_convolution import convolve_frames

# The sizes of the model's transformer: sequence length, attention heads, and layer widths.
TOKENS = 27_280
HEADS = 24
HEAD_DIM = 128  # channels per attention head
WIDTH = HEADS * HEAD_DIM
FEED_FORWARD_WIDTH = 14_336
# The frames, height, width and channels of the input to the VAE decoder's last block. The first two frames are only
# context for the causal convolution, so the output has four frames.
DECODER_SHAPE = (6, 352, 640, 256)
COPY_BYTES = 500_000_000  # bytes per copy, far more than a GPU's caches hold
NEEDED_BYTES = 3e9  # free bytes that the check needs; the float32 matmul takes the most
TIMING_SECONDS = 1.0  # how long each speed is timed; the GPU's clock needs that long to settle under its power limit
# The host's time to launch a kernel is measured in LAUNCH_ROUNDS rounds of LAUNCHES_PER_ROUND launches, and the median is reported.
# A round must fit into the driver's launch queue. Otherwise the host would wait for the GPU.
LAUNCHES_PER_ROUND = 500
LAUNCH_ROUNDS = 11
MIN_TF32_CAPABILITY = 8  # the first compute capability that supports TF32

# PyTorch's fused attention backends, by their names in the report.
FUSED_BACKENDS: Mapping[str, SDPBackend] = {
    "cudnn": SDPBackend.CUDNN_ATTENTION,
    "flash": SDPBackend.FLASH_ATTENTION,
    "efficient": SDPBackend.EFFICIENT_ATTENTION,
}


def check_speeds(context: CheckContext) -> Findings:
    """Measure the GPU, and write the speeds to a file, from which `load_measured_speeds` reads them."""
    require_cuda(context)
    require_free_memory(NEEDED_BYTES)
    properties = torch.cuda.get_device_properties(context.device)
    dtype = half_precision_dtype()
    gpu = MeasuredGPU(
        name=properties.name,
        memory_gb=round(properties.total_memory / 1e9, 1),
        has_bfloat16=dtype == torch.bfloat16,
        products=_time_matmuls(context.device, dtype),
        attention=_time_attention(dtype),
        convolution=_time_convolution(dtype),
        bandwidth=_time_memory(dtype),
        copy_speed=_time_copy(),
        launch_seconds=_time_launch(),
    )
    _speeds_file(context).write_text(gpu.model_dump_json(), encoding="utf-8")
    return Findings(_describe(gpu), gpu.model_dump())


def load_measured_speeds(context: CheckContext) -> MeasuredGPU | None:
    """Return what this run has measured on the GPU, also in an earlier process, or None."""
    if context.device.type != "cuda" or not (file := _speeds_file(context)).exists():
        return None
    return MeasuredGPU.model_validate_json(file.read_text(encoding="utf-8"))


def _speeds_file(context: CheckContext) -> Path:
    return context.folder / f"card-{torch.cuda.current_device()}.json"


def _noise(*sizes: int, dtype: torch.dtype) -> Tensor:
    return torch.randn(sizes, device="cuda", dtype=dtype)


def _time_matmuls(device: torch.device, dtype: torch.dtype) -> dict[Precision, float]:
    x = _noise(TOKENS, WIDTH, dtype=dtype)
    weight = _noise(FEED_FORWARD_WIDTH, WIDTH, dtype=dtype)
    seconds: dict[Precision, float] = {"16 bits": time_call(partial(F.linear, x, weight), duration=TIMING_SECONDS)}
    if supports_fp8_matmul(device):
        in_float8 = partial(scaled_product, *narrow.plain(x), *narrow.plain(weight), dtype=torch.bfloat16)
        seconds["float8"] = time_call(in_float8, duration=TIMING_SECONDS)
    in_float32 = partial(F.linear, x.float(), weight.float())
    if torch.cuda.get_device_capability()[0] >= MIN_TF32_CAPABILITY:
        with matmul_precision(TF32):
            seconds["tf32"] = time_call(in_float32, duration=TIMING_SECONDS)
    with matmul_precision(FULL):
        seconds["float32"] = time_call(in_float32, duration=TIMING_SECONDS)
    flops = 2 * TOKENS * WIDTH * FEED_FORWARD_WIDTH
    return {precision: rounded(flops / each / 1e12) for precision, each in seconds.items()}


def _time_attention(dtype: torch.dtype) -> dict[str, float]:
    q, k, v = _noise(3, 1, TOKENS, HEADS, HEAD_DIM, dtype=dtype).transpose(2, 3)
    flops = 4 * TOKENS * q.numel()

    def reached(*backends: SDPBackend) -> float:
        with sdpa_kernel(list(backends)), warnings.catch_warnings(action="ignore"):  # torch warns a backend is not used
            seconds = time_call(partial(F.scaled_dot_product_attention, q, k, v), duration=TIMING_SECONDS)
        return rounded(flops / seconds / 1e12)

    speeds: dict[str, float] = {}
    for name, backend in FUSED_BACKENDS.items():
        try:
            speeds[name] = reached(backend)
        except RuntimeError as error:  # the GPU or the build of torch lacks this backend
            if is_out_of_memory(error):
                raise
    # torch may choose among the fused ones only: its plain form would write out a matrix of 71 GB.
    return {"default": reached(*FUSED_BACKENDS.values()), **speeds} if speeds else {}


def _time_convolution(dtype: torch.dtype) -> float:
    frames, height, width, channels = DECODER_SHAPE
    x = _noise(*DECODER_SHAPE, dtype=dtype)
    weight = _noise(channels, 3, 3, 3, channels, dtype=dtype).movedim(-1, 1)
    flops = 2 * (frames - 2) * height * width * weight.numel()
    return rounded(flops / time_call(partial(convolve_frames, x, weight), duration=TIMING_SECONDS) / 1e12)


def _time_memory(dtype: torch.dtype) -> float:
    a, b, total = _noise(3, COPY_BYTES // dtype.itemsize, dtype=dtype)
    return rounded(3 * COPY_BYTES / time_call(partial(torch.add, a, b, out=total), duration=TIMING_SECONDS) / 1e9)


def _time_copy() -> float:
    on_host = torch.ones(COPY_BYTES, dtype=torch.uint8)  # written, so that its pages exist
    on_gpu = torch.empty_like(on_host, device="cuda")
    return rounded(COPY_BYTES / time_call(partial(on_gpu.copy_, on_host), duration=TIMING_SECONDS) / 1e9)


@torch.inference_mode()
def _time_launch() -> float:
    x = _noise(HEAD_DIM, dtype=torch.float32)
    rounds: list[float] = []
    for _ in range(LAUNCH_ROUNDS):
        torch.cuda.synchronize()
        began = perf_counter()
        for _ in range(LAUNCHES_PER_ROUND):
            torch.add(x, x)
        rounds.append((perf_counter() - began) / LAUNCHES_PER_ROUND)
    return rounded(median(rounds))


def _describe(gpu: MeasuredGPU) -> str:
    products = ", ".join(f"{precision} {speed:g}" for precision, speed in gpu.products.items())
    attention = ", ".join(f"{backend} {speed:g}" for backend, speed in gpu.attention.items())
    lines = (
        f"{gpu.name} with {gpu.memory_gb:g} GB, {'with' if gpu.has_bfloat16 else 'without'} bfloat16",
        f"products in TFLOP/s: {products}",
        f"attention in TFLOP/s: {attention or 'no fused backend'}",
        f"convolution {gpu.convolution:g} TFLOP/s, GPU memory {gpu.bandwidth:g} GB/s",
        f"copies to the GPU {gpu.copy_speed:g} GB/s, a launch {1e6 * gpu.launch_seconds:.1f} microseconds",
    )
    return "\n".join(lines)
