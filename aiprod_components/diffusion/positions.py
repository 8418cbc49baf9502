"""Compute the position of each token in time and space."""

import torch
from einops import rearrange
from jaxtyping import Float
from torch import Tensor

from aiprod_components.values import LatentGrid, VideoShape


def grid_positions(video: VideoShape, *, grid: LatentGrid) -> Float[Tensor, "N 3"]:
    """Return each token's centre as (seconds, pixels down, pixels right).

    The first latent frame is the first frame alone; each later one is a group of `grid.time` frames.
    """
    _, frames, height, width = grid.shape_of(video)
    index = torch.arange(frames, dtype=torch.float32)
    # For each latent frame: the index of the first video frame that it covers, and the number of frames that it covers.
    first_of_group = (index - 1).clamp(min=0) * grid.time + (index > 0)
    size_of_group = torch.where(index > 0, float(grid.time), 1.0)
    seconds = (first_of_group + (size_of_group - 1) / 2) / video.frame_rate
    down, right = ((torch.arange(count) + 0.5) * grid.space for count in (height, width))
    return rearrange(torch.stack(torch.meshgrid(seconds, down, right, indexing="ij")), "coordinate t h w -> (t h w) coordinate")


def guide_positions(guide: VideoShape, *, video: VideoShape, frame: int, grid: LatentGrid) -> Float[Tensor, "N 3"]:
    """Return the token positions of a guide (a keyframe or a reference video) that starts at frame `frame` of `video`.

    A guide with a lower resolution is stretched to cover the whole frame.
    """
    stretch = torch.tensor([1.0, video.height / guide.height, video.width / guide.width])
    return grid_positions(guide, grid=grid) * stretch + torch.tensor([frame / video.frame_rate, 0.0, 0.0])


def audio_positions(count: int, *, rate: float) -> Float[Tensor, "L 3"]:
    """Return the positions of `count` audio latents at `rate` latents per second: each centre's time, and 0 for both spatial axes."""
    seconds = (torch.arange(count, dtype=torch.float32) + 0.5) / rate
    return torch.stack([seconds, torch.zeros(count), torch.zeros(count)], dim=-1)
