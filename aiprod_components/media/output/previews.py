"""Encode the small animated image that previews a video while it is being generated."""

import io

from jaxtyping import UInt8
from PIL import Image
from torch import Tensor

FRAME_MILLISECONDS = 120  # how long each frame is shown


def encode_preview(frames: UInt8[Tensor, "T h w 3"]) -> bytes:
    """Return an animated WebP; a single frame gives a still."""
    images = [Image.fromarray(frame.numpy()) for frame in frames]
    file = io.BytesIO()
    # In Pillow, `loop=0` repeats forever, and `method=0` is the fastest encoding.
    images[0].save(file, "WEBP", save_all=True, append_images=images[1:], duration=FRAME_MILLISECONDS, loop=0, quality=70, method=0)
    return file.getvalue()
