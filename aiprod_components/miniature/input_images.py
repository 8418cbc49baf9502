"""Warn if an uploaded image or video is unlike the miniature demo model's training data.

The model knows only coloured shapes on a few backgrounds. So the check counts how many of an upload's pixels have the
colours of those shapes and backgrounds. This module does not import torch.
"""

from collections.abc import Callable, Iterable
from typing import NamedTuple

import numpy as np
from jaxtyping import UInt8

from aiprod_components.errors import InvalidMediaError
from aiprod_components.media.footage import probe_footage, read_footage
from aiprod_components.media.images import read_image
from aiprod_components.miniature.advice import MODEL_FOR_FOOTAGE, MODEL_FOR_SCENES, one_of, recommend_model
from aiprod_components.miniature.palette import BACKGROUNDS, COLOURS, lighter
from aiprod_components.values import Footage, InputImage, Upload

SIDE = 64  # uploads are resized to SIDE x SIDE pixels for the check; a dotted background is still visible at that size
# A pixel has a known colour if its RGB distance from that colour is less than this, on a scale of 0 to 255 per channel.
# JPEG compression shifts colours by about 10.
MAX_COLOUR_DISTANCE = 24.0
MIN_BACKGROUND_FRACTION = 0.5  # min fraction of an upload's pixels that have a known background colour
MAX_UNKNOWN_FRACTION = 0.3  # max fraction of pixels with unknown colours; edges always have some
# A pattern, such as stripes, is drawn in a dark and a light tone of the background's colour.
# A background counts as patterned if each tone covers at least this fraction of the pixels.
MIN_TONE_FRACTION = 0.08
CHECKED_FRAMES = 3  # a video is checked in several frames, since its very first frame may be black
CHECKED_SECONDS = 2.0  # those frames are spread over this many seconds at its start
MAX_CACHED = 1000  # max number of uploads whose check results are cached
WHAT_IT_DRAWS = f"This demo model draws coloured shapes on a ground of {one_of(BACKGROUNDS)}"
IMAGE_WARNING = (
    f"{WHAT_IT_DRAWS}; photos need {recommend_model(MODEL_FOR_SCENES)}. It cannot continue an image of anything else, which will fall apart"
)
FOOTAGE_WARNING = (
    f"{WHAT_IT_DRAWS}; real footage needs {recommend_model(MODEL_FOR_FOOTAGE)}. It cannot follow or retake a video of anything else"
)


class _Verdict(NamedTuple):
    is_known: bool  # the upload looks like the training data
    is_plain: bool  # and its background has no pattern


# The results of checks, by the upload's digest. They are cached because the playground sends the same upload for
# planning again whenever the user changes a field.
_verdicts: dict[str, _Verdict] = {}


def warn_of_images(images: Iterable[InputImage]) -> str | None:
    """Return a warning if the model cannot continue one of the images, else None. Decodes them in the sandbox."""
    return None if all(_inspect_image(image).is_known for image in images) else IMAGE_WARNING


def is_plain(image: InputImage) -> bool:
    """Return whether an image has a known background without a pattern."""
    return _inspect_image(image).is_plain


def warn_of_footage(footage: Footage) -> str | None:
    """Return a warning if the model cannot use a video, else None. Decodes its beginning in the sandbox."""

    def read() -> UInt8[np.ndarray, "T H W 3"]:
        seconds = min(probe_footage(footage).seconds, CHECKED_SECONDS)
        batch = read_footage(footage, num_frames=CHECKED_FRAMES, height=SIDE, width=SIDE, frame_rate=CHECKED_FRAMES / seconds)
        return batch[0]

    try:
        return None if _inspect(footage, read).is_known else FOOTAGE_WARNING
    except InvalidMediaError:  # the job reports this, if it needs the damaged part
        return None


def _inspect_image(image: InputImage) -> _Verdict:
    return _inspect(image, lambda: read_image(image, height=SIDE, width=SIDE)[0])


def _inspect(upload: Upload, read: Callable[[], UInt8[np.ndarray, "T H W 3"]]) -> _Verdict:
    digest = upload.digest
    if (verdict := _verdicts.get(digest)) is None:
        if len(_verdicts) >= MAX_CACHED:
            _verdicts.clear()
        frames = read()
        is_known = all(map(looks_like_training_data, frames))
        verdict = _verdicts[digest] = _Verdict(is_known, is_known and not shows_pattern(frames[0]))
    return verdict


def looks_like_training_data(pixels: UInt8[np.ndarray, "H W 3"]) -> bool:
    """Return whether most pixels have the tones of one background, and nearly all others the colours of shapes."""
    ground = np.logical_or(*_tones(pixels))
    other = ~(ground | _is_near(pixels, np.array([*COLOURS.values()], float)).any(axis=-1))
    return bool(ground.mean() >= MIN_BACKGROUND_FRACTION and other.mean() <= MAX_UNKNOWN_FRACTION)


def shows_pattern(pixels: UInt8[np.ndarray, "H W 3"]) -> bool:
    """Whether the background has both of its tones."""
    return all(tone.mean() >= MIN_TONE_FRACTION for tone in _tones(pixels))


def _tones(pixels: np.ndarray) -> tuple[np.ndarray, np.ndarray]:
    """Return where the dark and the light tone are, of the background that has most pixels."""
    colours = np.array([*BACKGROUNDS.values()], float)
    dark = _is_near(pixels, colours)
    light = _is_near(pixels, lighter(colours))
    maximum = (dark | light).mean(axis=(0, 1)).argmax()
    return dark[..., maximum], light[..., maximum]


def _is_near(pixels: np.ndarray, colours: np.ndarray) -> np.ndarray:
    """For each pixel, which colours it is near to."""
    return np.linalg.norm(pixels[..., None, :] - colours, axis=-1) < MAX_COLOUR_DISTANCE
