"""Run 3D convolutions on a CPU through the library oneDNN ("mkldnn" in PyTorch), to save memory and time.

PyTorch itself uses oneDNN only for batches and large inputs. For a single small input, it copies the input once
for each position of the kernel. oneDNN needs no such copies. `conv3d` avoids the shapes that oneDNN gets wrong.
"""

import torch
import torch.nn.functional as F
from torch import Tensor, nn

# The device types on which oneDNN is used. It has fast 3D kernels on x86 only.
ONEDNN_DEVICE_TYPES = ["cpu"] if torch.backends.mkldnn.is_available() and torch.backends.cpu.get_cpu_capability().startswith("AVX") else []


def conv3d(
    input: Tensor,
    weight: Tensor,
    bias: Tensor | None = None,
    stride: tuple[int, ...] = (1, 1, 1),
    padding: tuple[int, ...] | str = (0, 0, 0),
    dilation: tuple[int, ...] = (1, 1, 1),
    groups: int = 1,
) -> Tensor:
    """Compute `F.conv3d`, with a right gradient of the weight on every CPU.

    In BF16 with AVX-512, oneDNN computes a wrong one and may write out of bounds, if it must pad an axis that is shorter than the
    kernel, such as two frames. So such an input is padded beforehand.
    """
    if input.device.type in ONEDNN_DEVICE_TYPES and torch.is_grad_enabled() and weight.requires_grad and not isinstance(padding, str):
        axes = zip(padding, input.shape[-3:], weight.shape[-3:], strict=True)
        if any(border and side < kernel for border, side, kernel in axes):
            frames, rows, columns = padding
            return F.conv3d(F.pad(input, (columns, columns, rows, rows, frames, frames)), weight, bias, stride, 0, dilation, groups)
    return F.conv3d(input, weight, bias, stride, padding, dilation, groups)


class Conv3d(nn.Conv3d):
    """An `nn.Conv3d` that calls oneDNN directly for FP32 inference on a CPU. Its `padding_mode` must be "zeros".

    With gradients, in other precisions and under `torch.compile`, PyTorch chooses the kernel as usual.
    """

    def forward(self, input: Tensor) -> Tensor:
        is_eager_inference = not (torch.is_grad_enabled() or torch.is_autocast_enabled("cpu") or torch.compiler.is_compiling())
        is_fp32_on_cpu = input.device.type in ONEDNN_DEVICE_TYPES and input.dtype == torch.float32
        # `mkldnn_convolution` needs the padding as numbers, not as "same" or "valid".
        if is_eager_inference and is_fp32_on_cpu and not isinstance(self.padding, str):
            return torch.mkldnn_convolution(input, self.weight, self.bias, self.padding, self.stride, self.dilation, self.groups)
        return conv3d(input, self.weight, self.bias, self.stride, self.padding, self.dilation, self.groups)
