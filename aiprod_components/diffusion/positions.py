"""Compute the position of each token in time and space, for the network's rotary position embedding."""

import torch
from einops import rearrange
from jaxtyping import Float
from torch import Tensor

from aiprod_components.values import LatentGrid, VideoShape


def grid_positions(video: VideoShape, *, grid: LatentGrid) -> Float[Tensor, "N 3"]:
    """Return the centre of each of a video's N tokens, as (seconds, pixels from the top, pixels from the left).

    `grid` gives the VAE's compression factors. The first latent frame covers only the first video frame. Each later latent
    frame covers a group of `grid.time` video frames.
    For example, if `grid.time` is 8, the latent frames cover the video frames 0, 1 to 8, 9 to 16, and so on.
    """
    _, latent_frames, height, width = grid.shape_of(video)
    index = torch.arange(latent_frames, dtype=torch.float32)
    # For each latent frame: the index of the first video frame that it covers, and the number of frames that it covers.
    first_of_group = (index - 1).clamp(min=0) * grid.time + (index > 0)
    size_of_group = torch.where(index > 0, float(grid.time), 1.0)
    seconds = (first_of_group + (size_of_group - 1) / 2) / video.frame_rate
    down, right = ((torch.arange(count) + 0.5) * grid.space for count in (height, width))
    return rearrange(torch.stack(torch.meshgrid(seconds, down, right, indexing="ij")), "coordinate t h w -> (t h w) coordinate")


def guide_positions(guide: VideoShape, *, video: VideoShape, frame: int, grid: LatentGrid) -> Float[Tensor, "N 3"]:
    """Return the token positions of a guide: a keyframe or a reference video that the network sees as extra tokens.

    The guide starts at the frame number `frame` of `video`. If the guide has a lower resolution, its positions are
    stretched to cover the whole frame.
    """
    stretch = torch.tensor([1.0, video.height / guide.height, video.width / guide.width])
    return grid_positions(guide, grid=grid) * stretch + torch.tensor([frame / video.frame_rate, 0.0, 0.0])


def audio_positions(count: int, *, rate: float) -> Float[Tensor, "L 3"]:
    """Return the positions of `count` audio latents, of which there are `rate` per second.

    Each position is (the time of the latent's centre in seconds, 0, 0).
    """
    seconds = (torch.arange(count, dtype=torch.float32) + 0.5) / rate
    return torch.stack([seconds, torch.zeros(count), torch.zeros(count)], dim=-1)
