"""Make videos in your own process, without a server.

    from aiprod import VideoGenerator, VideoSettings

    with VideoGenerator.from_pretrained("miniature") as generator:
        prompt = "a big red ball bounces on a navy background"
        generator.generate(prompt, VideoSettings(seed=7)).save("ball.mp4")

The names in `__all__` are public; the modules of this package are not. `local` implements this Python API, and `cli` the `aiprod`
command. `training` trains models, `capacity` plans GPUs and replicas, and `kubernetes` deploys the server.
"""

from importlib import import_module
from typing import TYPE_CHECKING, Any

from aiprod_components.devices.cores import limit_default_threads

if TYPE_CHECKING:
    from aiprod.local.generator import VideoGenerator
    from aiprod_client.settings import Keyframe, Shot, VideoSettings
    from aiprod_client.video import GeneratedFrames, GeneratedVideo, JobProgress, StageTime
    from aiprod_components.errors import (
        AiprodError,
        CheckpointError,
        ConfigError,
        DeviceMemoryError,
        InvalidRequestError,
        UnknownModelError,
    )

limit_default_threads()  # limits torch's threads to the usable cores, so it must run before anything imports torch

__all__ = [
    "AiprodError",
    "CheckpointError",
    "ConfigError",
    "DeviceMemoryError",
    "GeneratedFrames",
    "GeneratedVideo",
    "InvalidRequestError",
    "JobProgress",
    "Keyframe",
    "Shot",
    "StageTime",
    "UnknownModelError",
    "VideoGenerator",
    "VideoSettings",
]

# The modules that define the public names. They are imported on first use, so that `aiprod --help`, which imports this
# package too, starts quickly.
_MODULES = ("aiprod_components.errors", "aiprod_client.settings", "aiprod_client.video", "aiprod.local.generator")


def __getattr__(name: str) -> Any:
    """Return a public name from the first module in `_MODULES` that has it."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return next(getattr(module, name) for module in map(import_module, _MODULES) if hasattr(module, name))


def __dir__() -> list[str]:
    return __all__
