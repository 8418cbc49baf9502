"""Define the call that requests a video from a model on another server."""

from dataclasses import dataclass
from typing import ClassVar

from aiprod_components.calls.costs import PIXELS_PER_MP4_BYTE, TYPICAL_PIXELS_PER_TOKEN, TYPICAL_SAMPLER_STEPS
from aiprod_components.plan import Call, Input, Work
from aiprod_components.values import InputImage, LatentGrid, Video, VideoShape


@dataclass(frozen=True)
class RequestVideo(Call[Video]):
    """Ask another server to generate a video. That server chooses the settings that are None."""

    stage: ClassVar[str] = "engine"
    prompt: Input[str]
    video: VideoShape
    seed: int
    negative_prompt: str | None = None
    num_inference_steps: int | None = None
    guidance_scale: float | None = None
    picture: InputImage | Input[Video] | None = None
    mute: bool | None = None  # whether to remove the audio track from the returned video

    def work(self, grid: LatentGrid) -> Work:
        pixels = self.video.pixels
        # The server reports no cost, so estimate passes, tokens and mp4 bytes as for a typical local model.
        return Work(
            self.num_inference_steps or TYPICAL_SAMPLER_STEPS, max(pixels // TYPICAL_PIXELS_PER_TOKEN, 1), pixels // PIXELS_PER_MP4_BYTE
        )
