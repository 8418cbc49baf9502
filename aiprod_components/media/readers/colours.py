"""Convert decoded video frames to the sRGB pixels that a player shows. The sandbox runs this too, so it imports neither torch nor NumPy.

FFmpeg's swscale converts YUV to RGB, by the colour matrix and range. HDR and wide-gamut colours are then converted by an
ICC profile, as those of images are.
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
    """Return the YUV matrix that players assume for an untagged HD frame. For other frames return None: use FFmpeg's choice."""
    return Colorspace.ITU709 if frame.colorspace == UNSPECIFIED and frame.height >= HD_LINES else None


def as_rgb(frame: VideoFrame, *, size: tuple[int | None, int | None] = (None, None), format: str = "rgb24") -> VideoFrame:
    """Convert a frame to 8-bit RGB by its tagged matrix and range, or by what players assume without tags. `size` is width and height."""
    width, height = size
    # One thread only. PyAV keeps a converter for each thread, and a converter with worker threads hangs a forked
    # child that frees it. The sandbox allows no threads either.
    return frame.reformat(width, height, format=format, src_colorspace=matrix_of(frame), interpolation=ACCURATE_SCALING, threads=1)


def apply_colour_tags(image: Image.Image, frame: VideoFrame) -> Image.Image:
    """Convert an image made from the RGB of `frame` to sRGB. Most videos are close enough to it and stay as they are."""
    profile = profile_of(int(frame.color_primaries), int(frame.color_trc))
    return image if profile is None else to_srgb(image, profile)
