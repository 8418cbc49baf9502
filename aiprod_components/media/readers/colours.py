"""Convert decoded video frames to the sRGB pixels that a player shows. The sandbox runs this too, so it imports neither torch nor NumPy.

swscale converts the matrix and the range; a colour profile does the rest for HDR and for wide primaries, also of images.
"""

from av.video.frame import VideoFrame
from av.video.reformatter import Colorspace, Interpolation
from PIL import Image

from aiprod_components.media.readers.colour_profiles import to_srgb
from aiprod_components.media.readers.colour_tags import UNSPECIFIED, profile_of

# For an untagged video, players assume BT.709 from this height up, and BT.601 below it.
HD_LINES = 720
# Without these flags swscale darkens the image by one level on average.
EXACT = Interpolation.BILINEAR | Interpolation.ACCURATE_RND | Interpolation.FULL_CHR_H_INT


def matrix_of(frame: VideoFrame) -> Colorspace | None:
    """Return the matrix that players assume for a frame without tags. None means the frame's own."""
    return Colorspace.ITU709 if frame.colorspace == UNSPECIFIED and frame.height >= HD_LINES else None


def as_rgb(frame: VideoFrame, *, size: tuple[int | None, int | None] = (None, None), format: str = "rgb24") -> VideoFrame:
    """Convert a frame to 8-bit RGB by its tagged matrix and range, or by what players assume without tags. `size` is width and height."""
    width, height = size
    # PyAV keeps a converter for each thread. One with threads of its own hangs a forked child, which frees it; the sandbox allows none.
    return frame.reformat(width, height, format=format, src_colorspace=matrix_of(frame), interpolation=EXACT, threads=1)


def as_shown(image: Image.Image, frame: VideoFrame) -> Image.Image:
    """Convert an image made from the RGB of `frame` to sRGB. Most videos are close enough to it and stay as they are."""
    profile = profile_of(int(frame.color_primaries), int(frame.color_trc))
    return image if profile is None else to_srgb(image, profile)
