"""Render optical flow as colour images, for viewing and as a control signal that a video can follow."""

import math

import torch
from einops import rearrange
from jaxtyping import Bool, Float, UInt8
from torch import Tensor
from torch.nn.functional import interpolate

from aiprod_components.values import VideoShape

FULL_SPEED = 2.0  # in frame heights per second; motion that is at least this fast is drawn at full brightness
MAX_GAIN = 2.5  # max factor by which `brighten` scales colours
# The hue offsets of the red, green and blue channels, in sixths of a turn. A channel is at its peak where the
# motion's direction plus this offset is a whole number of turns.
HUES = (0, 4, 2)


def draw_flow(
    flow: Float[Tensor, "B T 2 H W"], *, frame_rate: float, occluded: Bool[Tensor, "B T H W"] | None = None, height: int | None = None
) -> UInt8[Tensor, "B T H W 3"]:
    """Draw the flow from each frame to the next: the hue is the direction, the brightness the square root of the speed.

    Right is red, down yellow-green, left cyan, up violet, and no motion is black. The same speed has the same
    brightness in every clip. The pixels that `occluded` marks are white.

    The flow's vectors are in pixels of the video. If `flow` has a lower resolution than the video, pass the video's
    `height`.
    """
    right, down = flow.float().unbind(dim=2)
    speed = torch.hypot(right, down) * frame_rate / (height or flow.shape[3])
    brightness = (speed / FULL_SPEED).clamp(max=1).sqrt()
    direction = torch.atan2(down, right) * 3 / math.pi  # in sixths of a turn
    # HSV to RGB at full saturation. A channel is 1 within one sixth of a turn from its peak, and 0 from two sixths on.
    # In between, the channel falls linearly.
    colours = [((direction + hue) % 6 - 3).abs().sub(1).clamp(0, 1) * brightness for hue in HUES]
    images = torch.stack(colours, dim=-1)
    if occluded is not None:
        images[occluded] = 1.0
    return images.mul(255).round().to(torch.uint8)


def draw_grids(grids: Float[Tensor, "F h w 2"], *, start: int, video: VideoShape) -> UInt8[Tensor, "1 T H W 3"]:
    """Draw coarse flow as images with the size and length of `video`, beginning with the flow of frame `start`.

    Each of `grids` is the flow from one frame to the next, as h x w vectors. A vector colours one cell of the image.
    The last frame has no next frame, so it repeats the last grid.
    """
    flow = rearrange(torch.cat([grids, grids[-1:]])[start : start + video.num_frames], "t h w xy -> t xy h w")
    cells = draw_flow(flow[None], frame_rate=video.frame_rate, height=video.height)
    cells = rearrange(cells, "1 t h w c -> t c h w")
    images = interpolate(cells, size=(video.height, video.width), mode="nearest-exact")
    return rearrange(images, "t c h w -> 1 t h w c").contiguous()


def brighten(images: UInt8[Tensor, "B T H W 3"]) -> UInt8[Tensor, "B T H W 3"]:
    """Make images of flow up to `MAX_GAIN` times brighter, in the same hues, because a VAE turns dark colours into black."""
    brightest = images.amax(dim=-1, keepdim=True).float()
    gain = (255 / brightest.clamp(min=1)).clamp(max=MAX_GAIN)
    return (images * gain).round().to(torch.uint8)
