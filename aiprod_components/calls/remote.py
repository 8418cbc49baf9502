"""Define the call that requests a video from a model on another server."""

from dataclasses import dataclass
from typing import ClassVar

from aiprod_components.calls.costs import PIXELS_PER_MP4_BYTE, TYPICAL_PIXELS_PER_TOKEN, TYPICAL_SAMPLER_STEPS
from aiprod_components.plan import Call, Input, Work
from aiprod_components.values import InputImage, LatentGrid, Video, VideoShape


@dataclass(frozen=True)
class RequestVideo(Call[Video]):
    """Ask another server to generate a video. That server chooses the settings that are None."""

    stage: ClassVar[str] = "engine"  # the stage that forwards calls to remote servers
    prompt: Input[str]
    video: VideoShape
    seed: int
    negative_prompt: str | None = None
    num_inference_steps: int | None = None
    guidance_scale: float | None = None
    picture: InputImage | Input[Video] | None = None  # the image for image-to-video: an upload, or the result of an earlier step
    mute: bool | None = None  # whether to remove the audio track from the returned video

    def work(self, grid: LatentGrid) -> Work:
        pixels = self.video.pixels
        # The other server reports no cost, so estimate it as for a typical local model.
        network_calls = self.num_inference_steps or TYPICAL_SAMPLER_STEPS
        tokens = max(pixels // TYPICAL_PIXELS_PER_TOKEN, 1)
        mp4_bytes = pixels // PIXELS_PER_MP4_BYTE
        return Work(network_calls, tokens, mp4_bytes)
