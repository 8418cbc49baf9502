"""Read an image or a video as a mask, which selects pixels in each frame.

An upload is decoded in the sandbox, a child process without rights. For each pixel, the sandbox answers with two
values: the "level" (the brightest colour channel) and the alpha. Both are as stored, without colour management.
From these values, `mask_meaning.py` decides which pixels are selected.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any

import numpy as np
from jaxtyping import UInt8, UInt16

from aiprod_components.media import footage, images
from aiprod_components.media.mask_meaning import AlphaLevelCounts, MaskInterpretation, interpret_mask
from aiprod_components.media.sandbox.client import CHECK_LIMITS, Answers, Limits, Task, read_in_sandbox
from aiprod_components.values import Footage, InputImage, Loss, VideoShape, exact_rate

VALIDATION_LIMITS = Limits(cpu_seconds=60, wall_seconds=180.0)  # limits for validating a mask video while its client waits

PackedFrame = UInt16[np.ndarray, "H W"]  # a frame with one number per pixel: 256 * alpha + level
RepeatedFrame = tuple[PackedFrame, int]  # a frame, and the number of consecutive output frames that repeat it


@dataclass(frozen=True)
class Mask:
    """A mask that has been read for a video."""

    frames: list[UInt8[np.ndarray, "H W"]]  # how strongly each pixel is selected, from 0 to 255; equal frames may share an array
    warnings: list[str]  # for the client


def read_mask(mask: InputImage | Footage, video: VideoShape, *, field: str, watch: Callable[[], None] = lambda: None) -> Mask:
    """Read a mask for the frames of `video`. Raises InvalidMediaError.

    The mask is cropped around its middle and resized, like an uploaded video (`Footage`), so that the two stay aligned.
    `field` names the request's field, for messages. `watch` is called at every frame.
    """
    if isinstance(mask, InputImage):
        return _read_still(mask, video, field=field)
    task = _video_task(mask, video, field=field)
    with read_in_sandbox([task], limits=footage.reading_limits(footage.probe_footage(mask), video)) as answers:
        return receive_mask(task, answers, video, watch=watch)


def validate_mask(mask: InputImage | Footage, video: VideoShape, *, field: str) -> list[str]:
    """Return the warnings that `read_mask` would give, but hold only one frame in memory at a time. Raises InvalidMediaError."""
    if mask.is_placeholder:
        return []
    if isinstance(mask, InputImage):
        return _read_still(mask, video, field=field).warnings
    task = _video_task(mask, video, field=field)
    with read_in_sandbox([task], limits=VALIDATION_LIMITS) as answers:
        counts = _count(_receive(task, answers, video))  # how often each pair of alpha and level occurs
        return _as_warnings(interpret_mask(counts), field=field)


def mask_arguments(video: VideoShape) -> dict[str, Any]:
    """Return the arguments of the sandbox's task `read_mask_video`."""
    return {"num_frames": video.num_frames, "height": video.height, "width": video.width, "period": str(1 / exact_rate(video.frame_rate))}


def receive_mask(task: Task, answers: Answers, video: VideoShape, *, watch: Callable[[], None] = lambda: None) -> Mask:
    """Return the mask from the sandbox's answers to `read_mask_video`."""
    return _interpret(list(_receive(task, answers, video, watch=watch)), field=task.field)


def _video_task(mask: Footage, video: VideoShape, *, field: str) -> Task:
    return Task("read_mask_video", field, mask.data, footage.UNREADABLE_HINT, mask_arguments(video))


def _read_still(mask: InputImage, video: VideoShape, *, field: str) -> Mask:
    task = Task("read_mask", field, mask.data, images.UNREADABLE_HINT, {"height": video.height, "width": video.width})
    pixels = np.empty((video.height, video.width, 2), np.uint8)
    with read_in_sandbox([task], limits=CHECK_LIMITS) as answers:
        is_animated = answers.header(task).get("is_animated")
        answers.fill(task, pixels.reshape(-1).data)
    read = _interpret([(_as_layers(pixels), video.num_frames)], field=field)
    unused = Loss(f"{field} is animated, and only its first frame is used; send a mask that moves as a video", field=field)
    return Mask(read.frames, [*read.warnings, unused]) if is_animated else read


def _receive(task: Task, answers: Answers, video: VideoShape, *, watch: Callable[[], None] = lambda: None) -> Iterator[RepeatedFrame]:
    coming = footage.receive_frames(task, answers, num_frames=video.num_frames, height=video.height, width=video.width, channels=2)
    for pixels, times in coming:
        watch()
        yield _as_layers(pixels), times


def _as_layers(pixels: UInt8[np.ndarray, "H W 2"]) -> PackedFrame:
    return pixels.view("<u2")[..., 0]


def _count(shown: Iterable[RepeatedFrame]) -> AlphaLevelCounts:
    counts = np.zeros(256 * 256, np.int64)
    for layers, times in shown:
        counts += times * np.bincount(layers.reshape(-1), minlength=len(counts))
    return counts.reshape(256, 256)


def _interpret(shown: list[RepeatedFrame], *, field: str) -> Mask:
    meaning = interpret_mask(_count(shown))
    weights = meaning.weights.reshape(-1)
    frames = [frame for layers, times in shown for frame in [weights[layers]] * times]
    return Mask(frames, _as_warnings(meaning, field=field))


def _as_warnings(meaning: MaskInterpretation, *, field: str) -> list[str]:
    if meaning.warning is None:
        return []
    warning = f"{field} {meaning.warning}"
    return [Loss(warning, field=field) if meaning.is_empty else warning]
