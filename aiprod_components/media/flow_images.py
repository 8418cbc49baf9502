"""Render optical flow as colour images, for viewing and as a control signal that a video can follow."""

import math

import torch
from einops import rearrange
from jaxtyping import Bool, Float, UInt8
from torch import Tensor
from torch.nn.functional import interpolate

from aiprod_components.values import VideoShape

FULL_SPEED = 2.0  # the speed, in frame heights per second, from which on flow is drawn at full brightness
MAX_GAIN = 2.5  # max factor by which `brighten` scales colours
HUES = (0, 4, 2)  # where red, green and blue are on the circle of hues, in sixths of a turn


def draw_flow(
    flow: Float[Tensor, "B T 2 H W"], *, frame_rate: float, hidden: Bool[Tensor, "B T H W"] | None = None, height: int | None = None
) -> UInt8[Tensor, "B T H W 3"]:
    """Draw the flow from each frame to the next: the hue is the direction, the brightness the square root of the speed.

    Right is red, down yellow-green, left cyan, up violet, and no motion is black. The scale does not depend on the clip.
    `hidden` (occluded) pixels are white. `height` is the video's height in pixels, if the flow has a lower resolution.
    """
    right, down = flow.float().unbind(dim=2)
    speed = torch.hypot(right, down) * frame_rate / (height or flow.shape[3])
    brightness = (speed / FULL_SPEED).clamp(max=1).sqrt()
    direction = torch.atan2(down, right) * 3 / math.pi  # in sixths of a turn
    # HSV to RGB at full saturation: each channel is a trapezoid over the circle of hues.
    colours = [((direction + hue) % 6 - 3).abs().sub(1).clamp(0, 1) * brightness for hue in HUES]
    images = torch.stack(colours, dim=-1)
    if hidden is not None:
        images[hidden] = 1.0
    return images.mul(255).round().to(torch.uint8)


def draw_grids(grids: Float[Tensor, "F h w 2"], *, start: int, video: VideoShape) -> UInt8[Tensor, "1 T H W 3"]:
    """Draw a coarse flow at the size of `video`, from frame `start` on. Each vector fills an equal cell of the frame.

    There is one grid less than there are frames, so the last frame repeats the last grid.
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
