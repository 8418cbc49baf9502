"""Convolve video frames in channels-last layout. Height and width are zero-padded; time is not padded."""

import torch
import torch.nn.functional as F
from jaxtyping import Float
from torch import Tensor

from aiprod_components.kernels.convolution import ONEDNN_DEVICE_TYPES


def convolve_frames(x: Float[Tensor, "T H W C"], weight: Float[Tensor, "D C k h w"], *, stride: int = 1) -> Float[Tensor, "t H W D"]:
    """Apply a 3D convolution without a bias. `stride` applies to time only."""
    _, _, depth, height, width = weight.shape
    padding = (0, height // 2, width // 2)
    # A kernel that spans a single frame is a 2D convolution.
    if depth == 1:
        return convolve_planes(x[::stride], weight[:, :, 0], padding=padding[1:])
    volume = x[None].movedim(-1, 1)
    if x.dtype == torch.float32 and x.device.type in ONEDNN_DEVICE_TYPES:
        made = torch.mkldnn_convolution(volume, weight, None, padding, (stride, 1, 1), (1, 1, 1), 1)
    else:
        made = F.conv3d(volume, weight, None, (stride, 1, 1), padding)
    return made[0].movedim(0, -1)


def convolve_planes(
    x: Float[Tensor, "T H W C"], weight: Float[Tensor, "D C h w"], *, padding: tuple[int, int] = (1, 1)
) -> Float[Tensor, "T Y X D"]:
    """Convolve each frame by itself, without a bias."""
    return F.conv2d(x.movedim(-1, 1), weight, padding=padding).movedim(1, -1)
