"""Define the reward model of the demo model `miniature`, whose videos show simple shapes on a plain background.

Each frame shows one object. The network predicts where the object is, and how badly it is drawn
(its defects). A clip's score is computed from statistics of these two predictions over all its frames.
"""

from itertools import pairwise
from typing import NamedTuple

import torch
import torch.nn.functional as F
from einops import einsum, rearrange
from jaxtyping import Float, UInt8
from torch import Tensor, nn

from aiprod_components.models.configs import RewardConfig
from aiprod_components.values import VideoShape

CELL = 4  # the map of where the object is has one value for each cell of CELL x CELL pixels
MIN_CONTRAST = 0.2  # frames are normalized by at least this contrast, so that the noise of an empty frame is not amplified
WORST_PART_DIVISOR = 6  # `summarize` also averages the defects over the worst 1/6 of the frames
STATISTICS = 8  # number of statistics that `summarize` returns


class FramePrediction(NamedTuple):
    """The network's outputs for N frames."""

    features: Float[Tensor, "N D"]  # the pooled features from which the defects are predicted
    object_map: Float[Tensor, "N h w"]  # a coarse map of where the object is
    # The defects, on a log scale. Column 0 is the outline's error, and column 1 measures stray colours.
    # Each further column is the distance from one of the shapes that the model knows.
    defects: Float[Tensor, "N F"]


class RewardHead(nn.Module):
    """Convolutions over single frames, and a logistic regression over the statistics of a clip."""

    def __init__(self, config: RewardConfig) -> None:
        super().__init__()
        self.config = config
        fine, middle, coarse = config.widths
        # The input has the 4 channels that `prepare` returns. Each level halves the height and the width.
        # `_level` takes the number of input channels, and then the output channels of each convolution.
        self.levels = nn.ModuleList([_level(4, fine), _level(fine, middle, middle), _level(middle, coarse, coarse, coarse)])
        self.cover = nn.Conv2d(middle, 1, 1)  # predicts the `object_map`
        self.attention = nn.Conv2d(coarse, 1, 1)
        # Predicts the `defects` from the last level, which is pooled in two ways: by attention and by maximum.
        self.faults = nn.Sequential(nn.Linear(2 * coarse, 2 * coarse), nn.SiLU(), nn.Linear(2 * coarse, 2 + config.shapes))
        self.verdict = nn.Linear(STATISTICS, 1)  # the logit of the clip's score

    def prepare(self, frames: UInt8[Tensor, "N H W 3"]) -> Float[Tensor, "N 4 h w"]:
        """Resize frames, and convert them to the network's four input channels.

        Three channels are each pixel's RGB difference from the background colour. The fourth is the norm of that
        difference. All four are divided by the frame's largest norm.
        """
        height = self.config.rows
        size = height, max(round(height * frames.shape[2] / frames.shape[1]), 2 * CELL)  # keeps the aspect ratio
        pixels = F.adaptive_avg_pool2d(rearrange(frames.to(self.verdict.weight.device), "n h w c -> n c h w") / 255, size)
        background = pixels[..., ::CELL, ::CELL].flatten(2).median(dim=2).values  # each frame's median colour
        difference = pixels - background[..., None, None]
        norm = difference.square().sum(dim=1, keepdim=True).sqrt()
        return torch.cat([difference, norm], dim=1) / norm.amax(dim=(2, 3), keepdim=True).clamp(min=MIN_CONTRAST)

    def forward(self, x: Float[Tensor, "N 4 H W"]) -> FramePrediction:
        maps = list[Tensor]()
        for level in self.levels:
            maps.append(x := level(x.contiguous(memory_format=torch.channels_last)))
        # Neither attention pooling nor max pooling depends on the amount of background, so training on crops carries
        # over to whole frames.
        attended = einsum(x.flatten(2), self.attention(x).flatten(1).softmax(dim=1), "n c p, n p -> n c")
        features = torch.cat([attended, x.amax(dim=(2, 3))], dim=1)
        return FramePrediction(features, self.cover(maps[1])[:, 0], self.faults(features))

    def read(self, frames: UInt8[Tensor, "T H W 3"]) -> FramePrediction:
        return self(self.prepare(frames))

    def frames_of(self, video: VideoShape) -> list[int]:
        return list(range(video.num_frames))

    def score(self, frames: UInt8[Tensor, "T H W 3"], prompt: str) -> float:
        """Predict the score that the rule-based judge of training would give: the fraction of the prompt's attributes
        that are right.

        The prompt is not read, because a cleanly drawn clip nearly always shows what was asked for.
        """
        return self.verdict(summarize(self.read(frames))).sigmoid().item()


def _level(channels: int, *widths: int) -> nn.Sequential:
    """Halve the size, then convolve once for each further width."""
    layers = [nn.Conv2d(channels, widths[0], 4, stride=2, padding=1), *(nn.Conv2d(a, b, 3, padding=1) for a, b in pairwise(widths))]
    for layer in layers:
        nn.init.kaiming_uniform_(layer.weight)
    return nn.Sequential(*(part for layer in layers for part in (layer, nn.SiLU())))


def summarize(clip: FramePrediction) -> Float[Tensor, " S"]:
    """Return a clip's statistics: its mean and worst defects, how its shape wavers, and how unevenly its object grows and moves."""
    outline = clip.defects[:, 0]
    stray = clip.defects[:, 1]
    distances = clip.defects[:, 2:]
    own = distances.index_select(1, distances.mean(dim=0).argmin()[None])[:, 0]  # from the shape that fits the whole clip best
    cover = F.threshold(clip.object_map, 0.05, 0.0)
    mass = cover.sum(dim=(1, 2)) + 0.25
    profiles = (cover.sum(dim=1), cover.sum(dim=2))
    centre = torch.stack([each @ torch.linspace(-0.5, 0.5, each.shape[1], device=each.device) / mass for each in profiles], dim=1)
    worst = [defect.topk(len(defect) // WORST_PART_DIVISOR + 1).values.mean() for defect in (outline, stray, own)]
    usual = [defect.mean() for defect in (outline, own, own - distances.amin(dim=1))]
    return torch.stack([*worst, *usual, _unevenness(mass.log(), gap=4, floor=0.02), _unevenness(centre, gap=2, floor=0.002)])


def _unevenness(values: Tensor, *, gap: int, floor: float) -> Float[Tensor, ""]:
    """Return the log of the root mean square acceleration between frames `gap` apart, or of `floor` for too short a clip."""
    bends = values[2 * gap :] - 2 * values[gap:-gap] + values[: -2 * gap]
    return (bends.square().sum() / max(bends.numel(), 1) + floor**2).log() / 2
