"""Define the calls that estimate and draw optical flow."""

from dataclasses import dataclass
from typing import TYPE_CHECKING, ClassVar

from aiprod_components.calls.costs import FLOW_BYTES_PER_VALUE, FLOW_TOKEN_COST, PIXELS_PER_MP4_BYTE
from aiprod_components.plan import Call, Input, Work
from aiprod_components.values import Footage, LatentGrid, Video, VideoShape

if TYPE_CHECKING:  # so that planning does not load torch
    from aiprod_components.tensors import OpticalFlow


@dataclass(frozen=True)
class EstimateFlow(Call["OpticalFlow"]):
    """Estimate the optical flow between consecutive frames, in `video.num_frames` frames from frame `start` on.

    The frames come from an uploaded or generated video, resampled to the size and frame rate of `video`. With
    `both_ways`, also estimate the backward flow and find occlusions.
    """

    stage: ClassVar[str] = "optical_flow"
    token_cost: ClassVar[float] = FLOW_TOKEN_COST
    footage: Footage | Input[Video]
    start: int
    video: VideoShape
    both_ways: bool = False

    def work(self, grid: LatentGrid) -> Work:
        # The result has a flow for each pair of consecutive frames. A pixel has 2 values (x and y), or 5 with
        # `both_ways`: forward flow, backward flow and an occlusion flag. Each direction takes one pass of the
        # network.
        values_per_pixel = 5 if self.both_ways else 2
        values = values_per_pixel * (self.video.num_frames - 1) * self.video.height * self.video.width
        network_calls = 2 if self.both_ways else 1
        return Work(network_calls, grid.tokens_of(self.video), values * FLOW_BYTES_PER_VALUE)


@dataclass(frozen=True)
class DrawFlow(Call[Video]):
    """Draw the optical flow of consecutive parts of a video: hue shows the direction, brightness the speed.

    `video` is the size of the whole result. The last frame has no flow, so it repeats the previous drawing. Occluded
    pixels are white, if the flow marks them.
    """

    stage: ClassVar[str] = "optical_flow"
    flows: tuple[Input["OpticalFlow"], ...]
    video: VideoShape

    def work(self, grid: LatentGrid) -> Work:
        return Work(1, grid.tokens_of(self.video), self.video.pixels // PIXELS_PER_MP4_BYTE)
