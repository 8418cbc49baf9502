"""Pick the frames of an uploaded video that are nearest to given times, and resize them.

This code runs in the sandbox, the child process without rights that decodes uploads.
"""

from collections.abc import Callable, Iterator
from fractions import Fraction
from math import floor

from av.container import InputContainer
from av.video.frame import VideoFrame
from av.video.stream import VideoStream
from PIL import Image

from aiprod_components.media.readers.colours import apply_colour_tags, as_rgb
from aiprod_components.media.readers.image_decoder import fit_image, fit_mask, on_white
from aiprod_components.media.readers.video_probe import (
    MAX_DECODED_PIXELS,
    damaged_file_error,
    decoder_of,
    display_matrix,
    is_rotated_sideways,
    open_video,
    too_large,
)

# Pairs of an image and a count. (image, 3) means that the next 3 output frames all show this image.
PickedFrames = Iterator[tuple[Image.Image, int]]
# Converts and resizes a frame. The arguments are the frame, the target (width, height), and the frame's pixel aspect ratio.
ResizeFrame = Callable[[VideoFrame, tuple[int, int], float], Image.Image]
SKIPPED = Image.new("RGB", (0, 0))  # an empty image, yielded in place of a frame that the caller does not need


def fit_frame(frame: VideoFrame, size: tuple[int, int], pixel_aspect: float) -> Image.Image:
    """Convert a frame to sRGB of `size`, rotated and mirrored as the video's metadata (its display matrix) says.

    `pixel_aspect` is the frame's pixel aspect ratio: 1 for square pixels.
    Resizing comes first, since fewer pixels are quicker to convert and rotate.
    """
    width, height = reversed(size) if is_rotated_sideways(frame) else size
    image = fit_image(as_image(frame), height=height, width=width, pixel_aspect=pixel_aspect)
    return turn_upright(apply_colour_tags(image, frame), frame)


def fit_mask_frame(frame: VideoFrame, size: tuple[int, int], pixel_aspect: float) -> Image.Image:
    """Resize and rotate a frame of a mask video. The arguments are the same as for `fit_frame`."""
    width, height = reversed(size) if is_rotated_sideways(frame) else size
    return turn_upright(fit_mask(_with_alpha(frame), height=height, width=width, pixel_aspect=pixel_aspect), frame)


def pick_frames(
    data: bytes, *, field: str, num_frames: int, period: Fraction, size: tuple[int, int], start: int = 0, fit: ResizeFrame = fit_frame
) -> PickedFrames:
    """Resample a video to `num_frames` frames that are `period` seconds apart, by picking the nearest frame for each.

    `data` is the video file, and `field` is the request's field that held it, for error messages. The images have `size`
    (width, height). `start` is the index of the first output frame that the caller needs. To save work, an image that
    is shown only before `start` is not converted, and SKIPPED takes its place.
    Raises InvalidMediaError when the video is damaged, and MemoryError at the sandbox's memory limit.
    """
    with open_video(data, field=field) as (container, stream):
        frames = decode_frames(container, stream, field=field)
        yield from pick_nearest(frames, stream, field=field, num_frames=num_frames, period=period, size=size, start=start, fit=fit)


def pick_nearest(
    frames: Iterator[VideoFrame],
    stream: VideoStream,
    *,
    field: str,
    num_frames: int,
    period: Fraction,
    size: tuple[int, int],
    start: int = 0,
    fit: ResizeFrame = fit_frame,
) -> PickedFrames:
    """Do what `pick_frames` does with decoded frames."""
    pixel_aspect = float(stream.sample_aspect_ratio or 1)
    done = 0
    for frame, times in _nearest_frames(frames, field=field, num_frames=num_frames, period=period):
        done += times
        yield (fit(frame, size, pixel_aspect) if done > start else SKIPPED), times


def _nearest_frames(frames: Iterator[VideoFrame], *, field: str, num_frames: int, period: Fraction) -> Iterator[tuple[VideoFrame, int]]:
    """Yield frames with the number of output times they are nearest to. A tie goes to the earlier frame."""
    current = next(frames, None)
    if current is None:
        raise damaged_file_error(field, "no frame of it can be decoded")
    start = _time(current)
    done = 0
    for coming in frames:
        halfway = (_time(current) + _time(coming)) / 2 - start
        until = min(floor(halfway / period) + 1, num_frames)
        if until > done:
            yield current, until - done
            done = until
        if done == num_frames:
            return
        current = coming
    yield current, num_frames - done


def _time(frame: VideoFrame) -> Fraction:
    return (frame.pts or 0) * (frame.time_base or Fraction(1))


def decode_frames(container: InputContainer, stream: VideoStream, *, field: str) -> Iterator[VideoFrame]:
    """Yield frames in display order. Pixels are counted here again, since a stream may change its size midway."""
    left = MAX_DECODED_PIXELS
    decoder = decoder_of(stream)
    for packet in container.demux(stream):
        for frame in decoder.decode(packet):
            left -= frame.width * frame.height
            if left < 0:
                raise too_large(field, f"more than {MAX_DECODED_PIXELS} pixels in all frames")
            if frame.pts is not None:
                yield frame


def as_image(frame: VideoFrame, *, size: tuple[int | None, int | None] = (None, None)) -> Image.Image:
    """Convert a frame to RGB, with transparency on white. `size` is width and height."""
    if not any(component.is_alpha for component in frame.format.components):
        (plane,) = as_rgb(frame, size=size).planes  # `to_image` would copy it three times
        return Image.frombytes("RGB", (plane.width, plane.height), memoryview(plane), "raw", "RGB", plane.line_size, 1)
    return on_white(_with_alpha(frame, size=size))


def _with_alpha(frame: VideoFrame, *, size: tuple[int | None, int | None] = (None, None)) -> Image.Image:
    (plane,) = as_rgb(frame, size=size, format="rgba").planes
    return Image.frombuffer("RGBA", (plane.width, plane.height), bytes(plane), "raw", "RGBA", plane.line_size, 1)


def turn_upright(image: Image.Image, frame: VideoFrame) -> Image.Image:
    """Rotate and mirror an image as the frame's display matrix says."""
    (a, b), (c, d) = display_matrix(frame)
    across, down = a, d
    if is_rotated_sideways(frame):
        image = image.transpose(Image.Transpose.TRANSPOSE)
        across = c
        down = b
    if across < 0:
        image = image.transpose(Image.Transpose.FLIP_LEFT_RIGHT)
    return image.transpose(Image.Transpose.FLIP_TOP_BOTTOM) if down < 0 else image
