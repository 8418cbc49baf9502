"""Convolve video frames in channels-last layout. Height and width are zero-padded; time is not padded.

Shapes: the input has T frames of H x W pixels with C channels. The kernel spans k frames and h x w pixels.
The output has D channels. Where its size can differ from the input's, it has t frames, or Y x X pixels.
"""

import torch
import torch.nn.functional as F
from jaxtyping import Float
from torch import Tensor

from aiprod_components.kernels.convolution import ONEDNN_DEVICE_TYPES


def convolve_frames(x: Float[Tensor, "T H W C"], weight: Float[Tensor, "D C k h w"], *, stride: int = 1) -> Float[Tensor, "t H W D"]:
    """Apply a 3D convolution without a bias. `stride` applies to time only."""
    _, _, kernel_frames, kernel_height, kernel_width = weight.shape
    padding = (0, kernel_height // 2, kernel_width // 2)
    # A kernel that spans a single frame is a 2D convolution.
    if kernel_frames == 1:
        return convolve_planes(x[::stride], weight[:, :, 0], padding=padding[1:])
    volume = x[None].movedim(-1, 1)  # 1 C T H W
    if x.dtype == torch.float32 and x.device.type in ONEDNN_DEVICE_TYPES:
        # Call oneDNN directly, which has fast 3D kernels for x86 CPUs.
        # The arguments after the weight are the bias, padding, stride, dilation and groups.
        convolved = torch.mkldnn_convolution(volume, weight, None, padding, (stride, 1, 1), (1, 1, 1), 1)
    else:
        convolved = F.conv3d(volume, weight, None, (stride, 1, 1), padding)
    return convolved[0].movedim(0, -1)


def convolve_planes(
    x: Float[Tensor, "T H W C"], weight: Float[Tensor, "D C h w"], *, padding: tuple[int, int] = (1, 1)
) -> Float[Tensor, "T Y X D"]:
    """Convolve each frame by itself, without a bias."""
    return F.conv2d(x.movedim(-1, 1), weight, padding=padding).movedim(1, -1)
