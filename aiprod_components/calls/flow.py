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
    """Estimate the optical flow between the consecutive frames of a video."""

    stage: ClassVar[str] = "optical_flow"
    token_cost: ClassVar[float] = FLOW_TOKEN_COST  # relative to the cost of a token in the denoiser
    footage: Footage | Input[Video]  # an uploaded video, or a video that an earlier step generates
    start: int  # the first frame to read
    video: VideoShape  # the number of frames to read, and the size and frame rate to which they are resampled
    both_ways: bool = False  # whether to estimate the backward flow too, and find occlusions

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
    """Draw the optical flow of a video: hue shows the direction, brightness the speed.

    `flows` are the results of one or more `EstimateFlow` steps, for consecutive parts of the video.
    `video` is the size of the whole result. The last frame has no flow, so it repeats the previous drawing. Occluded
    pixels are white, if the flow marks them.
    """

    stage: ClassVar[str] = "optical_flow"
    flows: tuple[Input["OpticalFlow"], ...]
    video: VideoShape

    def work(self, grid: LatentGrid) -> Work:
        network_calls = 1  # drawing runs no network, but is priced as one pass
        # The last argument estimates the bytes of the result, which is an mp4.
        return Work(network_calls, grid.tokens_of(self.video), self.video.pixels // PIXELS_PER_MP4_BYTE)
