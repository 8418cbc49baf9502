"""Convolve frames that have their channels last. Height and width are padded with zeros by the kernel, and time is not padded.

A CPU is limited by arithmetic, so it uses Winograd's minimal filtering along time: four frames take 6 convolutions of a plane in the
place of 12, and two take 4 in the place of 6. The result differs by rounding, which 16 bits would make too large.
"""

from typing import NamedTuple

import numpy as np
import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float
from torch import Tensor

from aiprod_components.kernels.convolution import WITH_ONEDNN

# Below these, mixing the weights or the frames takes longer than the products that it saves.
LEAST_PIXELS = 512
LEAST_CHANNELS = 64


class Mixes(NamedTuple):
    """The matrices that mix the given frames, the three planes of the weights, and the convolved planes."""

    frames: list[list[float]]
    weights: list[list[float]]
    results: list[list[float]]


def _find_mixes(*points: float) -> Mixes:
    """Derive the matrices from a product of polynomials that is evaluated at these points and at infinity (Toom-Cook)."""

    def evaluate(terms: int) -> np.ndarray:
        return np.vstack([np.vander(points, terms, increasing=True), np.eye(terms)[-1]])

    planes = len(points) + 1
    return Mixes(np.linalg.inv(evaluate(planes)).T.tolist(), evaluate(3).tolist(), evaluate(planes - 2).T.tolist())


# By the number of given frames. Points near 1 and their reciprocals round least.
MIXES = {4: _find_mixes(0.0, 1.0, -1.0), 6: _find_mixes(0.0, 2 / 3, -2 / 3, 1.5, -1.5)}


def convolve_frames(x: Float[Tensor, "T H W C"], weight: Float[Tensor, "D C k h w"], *, stride: int = 1) -> Float[Tensor, "t H W D"]:
    """Convolve without a bias; `stride` is that in time."""
    _, _, depth, height, width = weight.shape
    padding = (0, height // 2, width // 2)
    if depth == 1:
        return convolve_planes(x[::stride], weight[:, :, 0], padding=padding[1:])
    is_wide = x.dtype == torch.float32
    is_large = x.shape[1] * x.shape[2] >= LEAST_PIXELS and min(weight.shape[:2]) >= LEAST_CHANNELS
    if x.is_cpu and is_wide and is_large and len(x) in MIXES and (depth, height, width, stride) == (3, 3, 3, 1):
        return _convolve_mixed(x, weight, MIXES[len(x)])
    volume = x[None].movedim(-1, 1)
    if is_wide and x.device.type in WITH_ONEDNN:
        made = torch.mkldnn_convolution(volume, weight, None, padding, (stride, 1, 1), (1, 1, 1), 1)
    else:
        made = F.conv3d(volume, weight, None, (stride, 1, 1), padding)
    return made[0].movedim(0, -1)


def convolve_planes(
    x: Float[Tensor, "T H W C"], weight: Float[Tensor, "D C h w"], *, padding: tuple[int, int] = (1, 1)
) -> Float[Tensor, "T Y X D"]:
    """Convolve each frame by itself, without a bias."""
    return F.conv2d(x.movedim(-1, 1), weight, padding=padding).movedim(1, -1)


def _convolve_mixed(x: Tensor, weight: Tensor, mixes: Mixes) -> Tensor:
    """Work plane by plane, so that the allocator can use the same few blocks again."""
    of_frames, of_weights, of_results = (x.new_tensor(each) for each in mixes)
    taps = rearrange(weight, "d c t h w -> d t (h w c)")
    planes = (of_frames @ x.flatten(1)).view(x.shape)
    made = planes if len(weight) == x.shape[-1] else x.new_empty(*x.shape[:-1], len(weight))
    for number, mix in enumerate(of_weights):
        kernel = rearrange(torch.bmm(mix.expand(len(taps), 1, -1), taps), "d 1 (h w c) -> d c h w", h=3, w=3)
        made[number] = convolve_planes(planes[number][None], kernel)[0]
    return (of_results @ made.flatten(1)).unflatten(1, made.shape[1:])
