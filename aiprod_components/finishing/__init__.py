"""Declare the two plugins that come with AIPROD: `interpolation` adds frames to a video, and `upscaling` enlarges them.

They use the same interface as a user's plugin. Every process of a server imports this module, so it does not load torch.
"""

import math
from dataclasses import replace
from fractions import Fraction
from pathlib import Path
from typing import Self

from pydantic import BaseModel, Field, model_validator

from aiprod_components.declarations import FRAMES, Plugin, Stage
from aiprod_components.errors import InvalidRequestError
from aiprod_components.values import VideoShape, exact_rate

MAX_FRAME_RATE = 240  # the highest rate of a video that can be the input of another request
MAX_UPSCALE = 8


class InterpolationFields(BaseModel):
    output_fps: float | None = Field(
        default=None,
        gt=0,
        le=MAX_FRAME_RATE,
        title="Interpolate to frame rate",
        description="Add frames between the model's, up to this many a second. The video's speed stays the same.",
    )
    frame_multiplier: int = Field(
        default=1, ge=1, le=16, description="Instead of output_fps: interpolate to this many times the model's frame rate."
    )

    @model_validator(mode="after")
    def _check_one_rate(self) -> Self:
        if self.output_fps is not None and self.frame_multiplier > 1:
            raise InvalidRequestError("output_fps and frame_multiplier both set the frame rate; leave one out", field="output_fps")
        return self

    @property
    def is_wanted(self) -> bool:
        return self.output_fps is not None or self.frame_multiplier > 1


def frames_per_source_frame(source: VideoShape, result: VideoShape) -> Fraction:
    """Return the ratio of two frame rates, as their files have them."""
    return exact_rate(result.frame_rate) / exact_rate(source.frame_rate)


def interpolated(video: VideoShape, fields: InterpolationFields) -> VideoShape:
    """Return the shape with a frame at each tick of the new rate, from the first frame's time to the last one's."""
    field = "frame_multiplier" if fields.output_fps is None else "output_fps"
    result = replace(video, frame_rate=fields.output_fps or float(exact_rate(video.frame_rate) * fields.frame_multiplier))
    ratio = frames_per_source_frame(video, result)
    if video.num_frames == 1:
        raise InvalidRequestError(f"{field} adds frames between two, and num_frames is 1; leave it out", field=field)
    if ratio < 1 or result.frame_rate > MAX_FRAME_RATE:
        problem = f"{field} must give {video.frame_rate:g} to {MAX_FRAME_RATE} frames per second here, got {result.frame_rate:g}"
        raise InvalidRequestError(problem, field=field)
    return replace(result, num_frames=math.floor((video.num_frames - 1) * ratio) + 1)


class UpscalingFields(BaseModel):
    upscale_by: float = Field(
        default=1.0, ge=1, le=MAX_UPSCALE, description="Enlarge the finished frames by this factor, with the server's upscaling network."
    )


class UpscalingOptions(BaseModel):
    weights: Path  # a .safetensors or .pth file of a network that spandrel knows


def upscaled(video: VideoShape, fields: UpscalingFields) -> VideoShape:
    """Return the enlarged shape. Its sides are even, as an mp4 needs."""
    width, height = (2 * round(side * fields.upscale_by / 2) for side in (video.width, video.height))
    return replace(video, width=width, height=height)


INTERPOLATION = Plugin(
    fields=InterpolationFields,
    stages=[
        Stage(
            "interpolator",
            f"{__name__}.interpolator:Interpolator",
            takes=FRAMES,
            when=lambda fields: fields.is_wanted,
            shape=interpolated,
            gpu_gb=2.0,
        )
    ],
)
UPSCALING = Plugin(
    fields=UpscalingFields,
    options=UpscalingOptions,
    stages=[
        Stage(
            "upscaler",
            f"{__name__}.upscaler:Upscaler",
            takes=FRAMES,
            when=lambda fields: fields.upscale_by > 1,
            shape=upscaled,
            gpu_gb=4.0,
            cost=7.0,  # computed from the arithmetic of Real-ESRGAN x4plus and of Wan 2.2 5B, at 1280x704x121
        )
    ],
)
