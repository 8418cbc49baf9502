"""Convert decoded video frames to the sRGB pixels that a video player would show.

A video's "tags" are its colour metadata: the YUV matrix, the range, the primaries and the transfer curve.
First, FFmpeg's swscale converts YUV to RGB, using the matrix and the range. Then HDR and wide-gamut colours are
converted to sRGB with an ICC profile that is built from the other two tags.

The child process that decodes uploads (`media/sandbox/`) uses this module too, so it must import neither torch nor NumPy.
"""

from av.video.frame import VideoFrame
from av.video.reformatter import Colorspace, Interpolation
from PIL import Image

from aiprod_components.media.readers.colour_profiles import to_srgb
from aiprod_components.media.readers.colour_tags import UNSPECIFIED, profile_of

# For an untagged video, players assume BT.709 from this height up, and BT.601 below it.
HD_LINES = 720
# Without these flags swscale darkens the image by one level on average.
ACCURATE_SCALING = Interpolation.BILINEAR | Interpolation.ACCURATE_RND | Interpolation.FULL_CHR_H_INT


def matrix_of(frame: VideoFrame) -> Colorspace | None:
    """Return BT.709 for an HD frame without a matrix tag, as players assume. Otherwise return None, which lets FFmpeg choose."""
    return Colorspace.ITU709 if frame.colorspace == UNSPECIFIED and frame.height >= HD_LINES else None


def as_rgb(frame: VideoFrame, *, size: tuple[int | None, int | None] = (None, None), format: str = "rgb24") -> VideoFrame:
    """Convert a frame to 8-bit RGB, and resize it to `size` (width, height) if that is given.

    The conversion uses the frame's matrix and range tags. Without tags, it assumes what players assume.
    """
    width, height = size
    # Use only one thread. PyAV keeps a converter alive for each calling thread. If that converter has worker
    # threads, a forked child process hangs when it frees the converter. Besides, the sandbox allows no threads.
    return frame.reformat(width, height, format=format, src_colorspace=matrix_of(frame), interpolation=ACCURATE_SCALING, threads=1)


def apply_colour_tags(image: Image.Image, frame: VideoFrame) -> Image.Image:
    """Convert `image`, which holds the RGB pixels of `frame`, to sRGB by the frame's primaries and transfer curve.

    Most videos are close enough to sRGB, and their images are returned unchanged.
    """
    profile = profile_of(int(frame.color_primaries), int(frame.color_trc))
    return image if profile is None else to_srgb(image, profile)
