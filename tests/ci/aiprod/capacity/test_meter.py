"""The meter counts what a GPU's kernels compute and move, and each dtype is priced at the GPU's speed for it."""

from collections.abc import Callable
from typing import Any

import pytest
import torch
import torch.nn.functional as F
from torch import Tensor

from aiprod.capacity.gpus import find_gpu
from aiprod.capacity.rehearsal.meter import Meter
from aiprod.capacity.rehearsal.operations import Operation
from aiprod.capacity.rehearsal.runner import Rehearsal, StageNeeds, cut_after
from aiprod.capacity.timing.speeds import ARITHMETIC_EFFICIENCY, CONVOLUTION_FRACTION, FLOAT8_FRACTION
from aiprod_components.architectures import make_family
from aiprod_components.kernels.fused import Kernel
from aiprod_components.pipelines import parse_request

H100 = find_gpu("H100")
ROWS = 16_384
INPUTS = 4096
OUTPUTS = 8192


def empty(*shape: int, dtype: torch.dtype = torch.bfloat16) -> Tensor:
    return torch.empty(shape, dtype=dtype, device="meta")


def one_kernel(function: Callable[..., Any], *args: Tensor) -> tuple[Operation, int]:
    """Return the only operation of a call, and its peak memory."""
    with torch.inference_mode(), Meter() as meter:
        function(*args)
    (operation,) = meter.operations.elements()
    return operation, meter.peak_bytes


def scaled_product(x: Tensor, weight: Tensor) -> Tensor:
    scales = empty(ROWS, 1, dtype=torch.float32), empty(1, OUTPUTS, dtype=torch.float32)
    return torch._scaled_mm(x, weight.T, *scales, out_dtype=torch.bfloat16)


@pytest.mark.parametrize(
    ("product", "dtype", "tflops"),  # of an H100's data sheet, times the share for this kind of kernel
    [
        (F.linear, torch.bfloat16, 989),
        (F.linear, torch.float16, 989),
        (F.linear, torch.float32, 67),
        (lambda x, weight: F.conv1d(x[..., None], weight[..., None]), torch.float32, 495 * CONVOLUTION_FRACTION),
        (lambda x, weight: empty(ROWS, OUTPUTS).addmm_(x, weight.T), torch.bfloat16, 989),
        (lambda x, weight: torch._addmm_activation(empty(OUTPUTS), x, weight.T, use_gelu=True), torch.bfloat16, 989),
        (scaled_product, torch.float8_e4m3fn, 1979 * FLOAT8_FRACTION),
    ],
)
def test_a_product_is_priced_at_the_speed_of_its_numbers(product: Callable[..., Any], dtype: torch.dtype, tflops: float):
    operation, _ = one_kernel(product, empty(ROWS, INPUTS, dtype=dtype), empty(OUTPUTS, INPUTS, dtype=dtype))
    assert operation.flops == 2 * ROWS * INPUTS * OUTPUTS
    reached = H100.sustained * ARITHMETIC_EFFICIENCY * tflops * 1e12
    assert operation.seconds(H100) == pytest.approx(operation.flops / reached)


@pytest.mark.parametrize(("card", "is_slower"), [("L40S", True), ("H100", False)])
def test_a_mask_slows_attention_where_torch_would_take_flash_attention(card: str, is_slower: bool):
    q = empty(1, 8, ROWS, 128)
    plain, _ = one_kernel(F.scaled_dot_product_attention, q, q, q)
    masked, _ = one_kernel(lambda mask: F.scaled_dot_product_attention(q, q, q, attn_mask=mask), empty(1, 1, 1, ROWS))
    assert (masked.seconds(find_gpu(card)) > plain.seconds(find_gpu(card))) is is_slower


def test_a_stage_of_small_kernels_takes_as_long_as_the_host_launches_them():
    plain, _ = one_kernel(torch.neg, empty(8))
    fused, _ = one_kernel(Kernel(torch.neg, module="", trials=()), empty(8))
    needs = StageNeeds(0, 0, {plain: 50, fused: 32})  # as many as a block of LTX-2.3 has
    assert needs.gpu_seconds(H100) < 0.001
    assert 0.008 < needs.seconds(H100) < 0.011  # the least and the median time of that block on the null GPU


def test_a_fused_function_reads_and_writes_once_and_takes_only_its_result():
    def scaled(x: Tensor, scale: Tensor) -> Tensor:
        return (x.float() * (1 + scale)).to(x.dtype)

    x = empty(ROWS, INPUTS)
    scale = empty(INPUTS)
    operation, peak = one_kernel(Kernel(scaled, module="", trials=()), x, scale.expand_as(x))
    assert (operation.name, operation.moved_bytes, peak) == ("scaled", 2 * x.nbytes + scale.nbytes, x.nbytes)


def test_two_rehearsed_steps_stand_for_all_and_a_lora_is_fused_once(monkeypatch: pytest.MonkeyPatch):
    family = make_family("miniature")
    request = {"prompt": "a red ball", "num_frames": 1, "num_inference_steps": 5, "loras": [{"name": "distilled"}]}
    plan = cut_after(parse_request(request | {"pipeline": "ti2vid_one_stage"}, family=family).plan(family), {"denoiser"})
    short = Rehearsal(family, plan).needs_of("denoiser")
    monkeypatch.setattr("aiprod.capacity.rehearsal.runner._shortened", lambda call, **_: call)
    whole = Rehearsal(family, plan).needs_of("denoiser")
    assert short.flops == whole.flops
    assert short.moved_bytes == pytest.approx(whole.moved_bytes, rel=0.01)
