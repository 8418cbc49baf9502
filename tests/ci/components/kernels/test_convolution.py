"""A convolution for inference gives PyTorch's result, in any layout of memory."""

import pytest
import torch
import torch.nn.functional as F

from aiprod_components.kernels.convolution import Conv3d


@pytest.mark.parametrize("layout", [torch.contiguous_format, torch.channels_last_3d])
@pytest.mark.parametrize("size", [(5, 6, 4), (3, 1, 1)])
def test_a_small_volume_is_convolved_as_by_pytorch(layout: torch.memory_format, size: tuple[int, int, int]):
    torch.manual_seed(0)
    layer, x = Conv3d(8, 12, 3, stride=(1, 2, 2), padding=(0, 1, 1)), torch.randn(1, 8, *size).contiguous(memory_format=layout)
    with torch.inference_mode():
        torch.testing.assert_close(layer(x), F.conv3d(x, layer.weight, layer.bias, layer.stride, layer.padding))
