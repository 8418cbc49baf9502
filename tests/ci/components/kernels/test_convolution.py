"""A convolution gives PyTorch's result in any layout of memory, and a right gradient in BF16."""

import pytest
import torch
import torch.nn.functional as F

from aiprod_components.kernels.convolution import Conv3d
from aiprod_components.lora.weight_changes import LowRank


@pytest.mark.parametrize("layout", [torch.contiguous_format, torch.channels_last_3d])
@pytest.mark.parametrize("size", [(5, 6, 4), (3, 1, 1)])
def test_a_small_volume_is_convolved_as_by_pytorch(layout: torch.memory_format, size: tuple[int, int, int]):
    torch.manual_seed(0)
    layer, x = Conv3d(8, 12, 3, stride=(1, 2, 2), padding=(0, 1, 1)), torch.randn(1, 8, *size).contiguous(memory_format=layout)
    with torch.inference_mode():
        torch.testing.assert_close(layer(x), F.conv3d(x, layer.weight, layer.bias, layer.stride, layer.padding))


@pytest.mark.parametrize("through_lora", [False, True])
@pytest.mark.parametrize(
    ("size", "kernel", "stride", "padding"), [((2, 4, 4), 3, 1, 1), ((1, 4, 4), 3, 1, 1), ((6, 2, 5), 4, 2, (0, 1, 1))], ids=str
)
@torch.enable_grad()
def test_a_volume_shorter_than_the_kernel_has_the_gradient_of_fp32_in_bf16(size, kernel, stride, padding, through_lora):
    torch.manual_seed(0)
    layer, x = Conv3d(32, 48, kernel, stride=stride, padding=padding), torch.randn(4, 32, *size)
    (expected,) = torch.autograd.grad(F.conv3d(x, layer.weight, None, stride, padding).sum(), layer.weight)
    with torch.autocast("cpu", torch.bfloat16):
        output = LowRank(layer.weight, torch.eye(48), 1.0).apply(layer, x) if through_lora else layer(x)
    (gradient,) = torch.autograd.grad(output.sum(), layer.weight)
    assert (gradient - expected).norm() < 2**-7 * expected.norm()  # the input and the result are each rounded to 8 bits
