"""Validate uploaded videos ("footage"), and read them at a given frame count, size and frame rate.

An upload may attack the decoder. So a child process without rights, the sandbox, decodes it with `readers/video_probe.py`
and `readers/frame_picker.py`. This process sends tasks to the sandbox, and gets back only numbers and pixels.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace
from math import ceil, isfinite
from typing import cast

import numpy as np
from jaxtyping import UInt8

from aiprod_components.errors import InvalidMediaError
from aiprod_components.media.readers.video_probe import MAX_DECODED_PIXELS
from aiprod_components.media.sandbox.client import CHECK_LIMITS, READ_LIMITS, Answers, Limits, Task, read_in_sandbox, unreadable_file_error
from aiprod_components.values import Footage, FootageShape, VideoShape, exact_rate

DEFAULT_FIELD = "reference_video"  # the request field that errors name when the caller gives none
UNREADABLE_HINT = "make it smaller or shorter, or save it again as mp4"  # the hint in errors about a file that cannot be read
# The sandbox's time limits (`READ_LIMITS`) are meant for this many pixels, and leave a wide margin for decoding them.
# For a larger video, the limits are multiplied by a whole number: 12e9 pixels get three times as long.
PIXELS_PER_TIME_LIMIT = 5e9


def check_footage(data: bytes, *, field: str) -> Footage:
    """Check an uploaded video by reading all its packets and decoding its first frame.

    Raises InvalidMediaError, which names the request's `field` and says how to fix the file.
    """
    task = footage_task(data, field=field)
    with read_in_sandbox([task], limits=CHECK_LIMITS) as answers:
        return footage_from_answer(task, answers)


def footage_task(data: bytes, *, field: str) -> Task:
    """Return the sandbox task that checks an uploaded video."""
    return Task("check_footage", field, data, UNREADABLE_HINT, {})  # this kind of task takes no further arguments


def footage_from_answer(task: Task, answers: Answers) -> Footage:
    """Return the checked footage from the sandbox's answer. Raises InvalidMediaError."""
    match answers.header(task):
        case {
            "width": int(width),
            "height": int(height),
            "seconds": float(seconds),
            "frame_rate": float(rate),
            "sound_seconds": float(audio_seconds),
            "sound_tracks": int(tracks),
            "sound_channels": int(channels),
            "crowded_frames": int(crowded),  # the number of frames that follow another too closely to be shown at `rate`
        }:
            if min(width, height) > 0 and isfinite(seconds) and isfinite(rate) and isfinite(audio_seconds):
                return Footage(task.data, FootageShape(width, height, seconds, rate, audio_seconds, tracks, channels, crowded))
        case _:
            pass
    raise unreadable_file_error(task, "it reported an impossible shape")


def probe_footage(footage: Footage) -> FootageShape:
    """Return the footage's size, duration and frame rate, as measured from its packets rather than its header.

    Footage that has not been checked yet is checked first.
    """
    return footage.shape or cast(FootageShape, check_footage(footage.data, field=DEFAULT_FIELD).shape)


def check_length(shape: FootageShape, *, num_frames: int, frame_rate: float, field: str) -> None:
    """Raise InvalidMediaError when the footage is too short; one frame period may be missing."""
    if num_frames > (maximum := shape.frames_at(frame_rate)):
        raise InvalidMediaError.about(
            field,
            f"must last {num_frames / frame_rate:.2f} s for num_frames {num_frames} at frame_rate {frame_rate:g}, "
            f"got {shape.seconds:.2f} s",
            hint=f"ask for num_frames at most {maximum}, or send a longer video",
        )


def read_footage(
    footage: Footage,
    *,
    num_frames: int,
    height: int,
    width: int,
    frame_rate: float,
    start: int = 0,
    watch: Callable[[], None] = lambda: None,
    field: str = DEFAULT_FIELD,
    holds_last: bool = False,
) -> UInt8[np.ndarray, "1 T H W 3"]:
    """Return frames at `frame_rate`, upright, cropped to the middle and resized: for each time the frame that is nearest to it.

    The first `start` of these frames are left out, and do not count in `num_frames`. With `holds_last`, the last one repeats after the end.
    Raises InvalidMediaError when the footage is too short or damaged. `watch` is called at every frame; what it raises stops the work.
    """
    shape = probe_footage(footage)
    end = start + num_frames
    if not holds_last:
        check_length(shape, num_frames=end, frame_rate=frame_rate, field=field)
    arguments = {"num_frames": end, "start": start, "height": height, "width": width}
    period = str(1 / exact_rate(frame_rate))
    task = Task("read_footage", field, footage.data, UNREADABLE_HINT, {**arguments, "period": period})
    limits = reading_limits(shape, VideoShape(num_frames, height, width, frame_rate), start=start)
    clip = np.empty((num_frames, height, width, 3), np.uint8)
    with read_in_sandbox([task], limits=limits) as answers:
        for span in _receive_spans(task, answers, num_frames=end):
            if span.stop > start:
                shown = clip[max(span.start - start, 0) : span.stop - start]
                answers.fill(task, shown[0].reshape(-1).data)
                shown[1:] = shown[0]
            watch()
    return clip[None]


def reading_limits(shape: FootageShape, video: VideoShape, *, start: int = 0) -> Limits:
    """Return the limits of a child that decodes footage, and sends the frames of `video` from frame `start` on."""
    seconds = (start + video.num_frames) / video.frame_rate
    decoded = min(seconds * shape.frame_rate * shape.height * shape.width, MAX_DECODED_PIXELS)
    times = ceil((decoded + video.pixels) / PIXELS_PER_TIME_LIMIT)
    return replace(READ_LIMITS, cpu_seconds=times * READ_LIMITS.cpu_seconds, wall_seconds=times * READ_LIMITS.wall_seconds)


def receive_frames(
    task: Task, answers: Answers, *, num_frames: int, height: int, width: int, channels: int = 3
) -> Iterator[tuple[UInt8[np.ndarray, "H W C"], int]]:
    """Yield the sandbox's frames, each with the number of consecutive output frames that show it; these add up to `num_frames`."""
    for span in _receive_spans(task, answers, num_frames=num_frames):
        frame = np.empty((height, width, channels), np.uint8)
        answers.fill(task, frame.reshape(-1).data)
        yield frame, len(span)


def _receive_spans(task: Task, answers: Answers, *, num_frames: int) -> Iterator[range]:
    """Yield the output frames that show each of the sandbox's images. The caller reads its pixels."""
    done = 0
    while done < num_frames:
        times = answers.header(task).get("times")
        if not isinstance(times, int) or not 0 < times <= num_frames - done:
            raise unreadable_file_error(task, "it sent more frames than requested")
        yield range(done, done + times)
        done += times
