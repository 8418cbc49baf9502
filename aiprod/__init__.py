"""Make videos in your own process, without a server.

    from aiprod import VideoGenerator, VideoSettings

    with VideoGenerator.from_pretrained("miniature") as generator:
        prompt = "a big red ball bounces on a navy background"
        generator.generate(prompt, VideoSettings(seed=7)).save("ball.mp4")

The names in `__all__` are public; the modules of this package are not.
"""

from aiprod.local.generator import VideoGenerator
from aiprod_client.settings import Keyframe, VideoSettings
from aiprod_client.video import GeneratedVideo, JobProgress, StageTime
from aiprod_components.devices.cores import limit_default_threads
from aiprod_components.errors import (
    AiprodError,
    CheckpointError,
    ConfigError,
    DeviceMemoryError,
    InvalidRequestError,
    UnknownModelError,
)

limit_default_threads()  # none of the imports above loads torch

__all__ = [
    "AiprodError",
    "CheckpointError",
    "ConfigError",
    "DeviceMemoryError",
    "GeneratedVideo",
    "InvalidRequestError",
    "JobProgress",
    "Keyframe",
    "StageTime",
    "UnknownModelError",
    "VideoGenerator",
    "VideoSettings",
]
