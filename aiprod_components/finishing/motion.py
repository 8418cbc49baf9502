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
MIN_SIDE = 32  # DIS needs a few of its patches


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
    dis = cv2.DISOpticalFlow.create(cv2.DISOPTICAL_FLOW_PRESET_MEDIUM)
    dis.setFinestScale(0)  # the frames are reduced already
    one, other = (image[0].mean(dim=0).round().byte().cpu().numpy() for image in (first, second))
    flows = (dis.calc(*pair, None) for pair in ((one, other), (other, one)))  # pyright: ignore[reportCallIssue, reportArgumentType]
    forward, backward = (rearrange(torch.from_numpy(flow), "h w xy -> 1 xy h w").to(first.device).contiguous() for flow in flows)
    return forward, backward
