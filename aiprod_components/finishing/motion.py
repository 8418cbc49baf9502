"""Estimate the motion between two frames for interpolation, with OpenCV's DIS (Kroeger et al. 2016).

It gives better frames than the network of the optical flow stage (benchmarks/model-quality.md).
It works on reduced frames, since a finer flow does not improve the result. So it is quick, although it always runs on the CPU.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass

import cv2
import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float
from torch import Tensor

Image = Float[Tensor, "1 C H W"]  # with levels from 0 to 255
Flow = Float[Tensor, "1 2 H W"]  # where each pixel moves, in pixels to the right and down
EstimateFlows = Callable[[Image, Image], tuple[Flow, Flow]]  # from the first image to the second, and back

MAX_PIXELS = 256 * 256  # of a reduced frame
SIDE_MULTIPLE = 8
MIN_SIDE = 64  # DIS needs a few of its patches
# DIS runs with each of these: the finest level of its pyramid, the side of a patch, and the distance between patches.
# Small patches follow fine structure, and large ones fast motion.
DIS_SETTINGS = ((0, 8, 3), (0, 16, 8), (1, 12, 4))
NOISE = 2.0  # a mean squared difference that even matching pixels have
NEIGHBOURHOOD = 4  # differences are averaged over about three times this many pixels each way


@dataclass(frozen=True)
class Move:
    """The motion from one reduced frame to a neighbouring one.

    - `target`: that neighbour.
    - `round_trip_error`: the squared distance by which the flow there and back misses its start. It is large at occlusions.
    """

    flow: Flow
    target: Image
    round_trip_error: Image


def reduce(frame: Image) -> Image:
    """Return a frame at the size at which motion is estimated."""
    scale = min(math.sqrt(MAX_PIXELS / math.prod(frame.shape[2:])), 1.0)
    size = [max(round(side * scale / SIDE_MULTIPLE) * SIDE_MULTIPLE, MIN_SIDE) for side in frame.shape[2:]]
    return F.interpolate(frame, size=size, mode="bilinear", antialias=True)


def warp(image: Image, flow: Flow, *, mode: str = "bilinear") -> Image:
    """Return what an image shows at the place to which the flow leads from each pixel."""
    height, width = flow.shape[2:]
    x, y = places_of(flow)
    grid = torch.stack([x * (2 / (width - 1)) - 1, y * (2 / (height - 1)) - 1], dim=-1)
    return F.grid_sample(image, grid, mode=mode, padding_mode="border", align_corners=True)


def places_of(flow: Flow) -> tuple[Float[Tensor, "1 H W"], Float[Tensor, "1 H W"]]:
    """Return the columns and the rows to which a flow leads."""
    rows, columns = (torch.arange(side, device=flow.device) for side in flow.shape[2:])
    return columns + flow[:, 0], rows[:, None] + flow[:, 1]


def moves_between(first: Image, second: Image, estimate: EstimateFlows) -> tuple[Move, Move]:
    """Return the motion from the first reduced frame to the second, and that from the second to the first."""
    forward, backward = estimate(first, second)

    def move(flow: Flow, back: Flow, target: Image) -> Move:
        return Move(flow, target, (flow + warp(back, flow)).square().sum(dim=1, keepdim=True))

    return move(forward, backward, second), move(backward, forward, first)


def dis_flows(first: Image, second: Image) -> tuple[Flow, Flow]:
    return _mixed_flow(first, second), _mixed_flow(second, first)


def _mixed_flow(source: Image, target: Image) -> Flow:
    """Mix the flows of all settings, at each pixel by how well they explain the target."""
    flows = [_dis_flow(source, target, *settings) for settings in DIS_SETTINGS]
    weights = torch.stack([1 / (local_difference(source, warp(target, flow)) + NOISE) for flow in flows])
    return (torch.stack(flows) * weights).sum(dim=0) / weights.sum(dim=0)


def _dis_flow(source: Image, target: Image, finest_level: int, patch: int, stride: int) -> Flow:
    dis = cv2.DISOpticalFlow.create(cv2.DISOPTICAL_FLOW_PRESET_MEDIUM)
    dis.setFinestScale(finest_level)
    dis.setPatchSize(patch)
    dis.setPatchStride(stride)
    one, other = (image[0].mean(dim=0).round().byte().cpu().numpy() for image in (source, target))
    flow = dis.calc(one, other, None)  # pyright: ignore[reportCallIssue, reportArgumentType]
    return rearrange(torch.from_numpy(flow), "h w xy -> 1 xy h w").to(source.device)


def local_difference(one: Image, other: Image, *, where: Image | float = 1.0) -> Image:
    """Return the mean squared difference around each pixel."""
    squares = (one - other).square().mean(dim=1, keepdim=True) * where
    cells = F.avg_pool2d(squares, NEIGHBOURHOOD)
    return enlarged(F.avg_pool2d(cells, 3, stride=1, padding=1, count_include_pad=False), one.shape[2:])


def enlarged(image: Image, size: torch.Size) -> Image:
    return F.interpolate(image, size=size, mode="bilinear")
