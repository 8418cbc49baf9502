"""Validate uploaded images, and read them as frames of a given size.

An upload may be malicious. So its bytes are decoded in the sandbox, a child process without rights, and this process
sees only pixels. The decoding itself is in `readers/image_decoder.py`.
"""

from typing import cast

import numpy as np
from jaxtyping import UInt8

from aiprod_components.media.readers.image_decoder import MAX_PIXELS, MAX_SIDE
from aiprod_components.media.sandbox.client import CHECK_LIMITS, Answers, Task, read_in_sandbox, unreadable_file_error
from aiprod_components.plan import Input
from aiprod_components.values import InputImage, Video

DEFAULT_FIELD = "image"  # the request field that errors name when the caller gives none
UNREADABLE_HINT = "make it smaller, or save it again as PNG or JPEG"  # the hint in errors about a file that cannot be read
PIXELS_PER_BYTE = 4  # rough compression ratio of a photo


def as_image(given: InputImage | Input[Video]) -> InputImage:
    """Return a call's input image as an `InputImage`.

    The image is either an upload, or the result of an earlier step. Such a result has the type `Video`, even for an image.
    """
    image = cast(InputImage | Video, given)  # before a call runs, references to earlier steps are replaced by their results
    return image if isinstance(image, InputImage) else InputImage(image.data)


def guess_pixels(given: InputImage | Input[Video]) -> int:
    """Guess how many pixels an image has, by the size of its file."""
    return min(PIXELS_PER_BYTE * len(as_image(given).data), MAX_PIXELS)


def check_image(data: bytes, *, field: str) -> InputImage:
    """Check an uploaded image by decoding it. Raises InvalidMediaError, which names the request's `field` and says how to fix the file."""
    task = image_task(data, field=field)
    with read_in_sandbox([task], limits=CHECK_LIMITS) as answers:
        return image_from_answer(task, answers)


def image_task(data: bytes, *, field: str) -> Task:
    """Return the sandbox task that checks an uploaded image."""
    return Task("check_image", field, data, UNREADABLE_HINT, {})  # {}: this task takes no further arguments


def image_from_answer(task: Task, answers: Answers) -> InputImage:
    """Return the checked image from the sandbox's answer.

    Raises InvalidMediaError if the image is invalid, or if all images that this sandbox has checked have too many pixels in total.
    """
    match answers.header(task):
        case {"width": int(width), "height": int(height)} as header if 0 < width <= MAX_SIDE and 0 < height <= MAX_SIDE:
            aspect = width / height
            is_animated = header.get("is_animated") is True
            return InputImage(task.data, aspect, is_animated)
        case _:
            raise unreadable_file_error(task, "it reported an impossible size")


def read_image(image: InputImage, *, height: int, width: int, field: str = DEFAULT_FIELD) -> UInt8[np.ndarray, "1 1 H W 3"]:
    """Return the image at the given size: rotated upright, centre-cropped, and with transparent parts on a white background."""
    task = Task("read_image", field, image.data, UNREADABLE_HINT, {"height": height, "width": width})
    pixels = np.empty((height, width, 3), np.uint8)
    with read_in_sandbox([task], limits=CHECK_LIMITS) as answers:
        answers.header(task)
        answers.fill(task, pixels.reshape(-1).data)
    return pixels[None, None]


def read_whole_image(image: InputImage, *, field: str = DEFAULT_FIELD) -> UInt8[np.ndarray, "h w 3"]:
    """Return the image upright in its own size, or half of one beyond 8K, with transparency on white."""
    task = Task("read_whole_image", field, image.data, UNREADABLE_HINT, {})
    with read_in_sandbox([task], limits=CHECK_LIMITS) as answers:
        header = answers.header(task)
        height, width = int(header["height"]), int(header["width"])
        if not 0 < height * width <= MAX_PIXELS:
            raise unreadable_file_error(task, "it reported an impossible size")
        pixels = np.empty((height, width, 3), np.uint8)
        answers.fill(task, pixels.reshape(-1).data)
    return pixels
