"""Fit a request to its input media, and warn the client about the parts of those media that are not used.

A request with an input clip can take its length and frame rate from that clip. The warnings say, for example, that an
image is cropped or that a clip is cut short.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.media.audio import probe_audio
from aiprod_components.media.footage import probe_footage
from aiprod_components.pipelines.keyframe_interpolation import KeyframeInterpolation
from aiprod_components.pipelines.native import Native
from aiprod_components.pipelines.request.nearest_sizes import LARGE_CROP, cropped_fraction
from aiprod_components.pipelines.request.source_clip import AUDIO_PADDING_SECONDS
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.pipelines.retake import Retake, possible_rate
from aiprod_components.values import Footage, InputAudio, InputImage, Loss
from deployments.service.parsing.body import Body
from deployments.service.parsing.shapes import FieldChange

FRAME_RATE_REL_TOLERANCE = 0.002  # relative tolerance within which frame rates count as equal, such as 29.97 and 30
RETAKE_TOLERANCE_SECONDS = 0.2  # a retake regenerates a time span of a video; the span may grow by this many seconds without a warning
TOO_LONG_HINT = "cut it, or set seconds to use its beginning"  # advice in warnings about a clip that is too long


def crop_warnings(request: VideoRequest, family: Family) -> Iterator[tuple[str, str]]:
    """Yield (field, warning) for each image or video that loses a large part when it is cropped to the output's aspect ratio."""
    video = request.video  # the output's shape
    cropped_media = request.cropped_uploads()  # the input media that are cropped to that shape, by field
    # Only the pipeline `native` (a model's own pipeline) has reference images. Some families crop those too.
    if isinstance(request, Native) and family.crops_references:
        cropped_media |= _reference_images(request)
    for field, medium in cropped_media.items():
        if medium.aspect is None:
            continue
        # The input's aspect ratio relative to the output's, and the fraction of the input that is cropped away.
        relative_aspect = medium.aspect * video.height / video.width
        if (cropped := cropped_fraction(relative_aspect)) > LARGE_CROP:
            side = "width" if relative_aspect > 1 else "height"
            loss = f"{100 * cropped:.0f} % of its {side} is cropped to fit {video.width}x{video.height}"
            yield field, f"{loss}; choose a size of its shape, or crop it yourself"


def unused_media_warnings(request: VideoRequest) -> Iterator[tuple[str, str]]:
    """Yield a field and a warning for each animated image, and for each audio file with several tracks."""
    for field, medium in {**request.cropped_uploads(), **_reference_images(request), **request.trimmed_uploads()}.items():
        if isinstance(medium, InputImage) and medium.is_animated and field != "mask":  # a mask is checked when it is read
            yield field, "it is animated, and only its first frame is used; send a still image"
        if isinstance(medium, InputAudio) and medium.tracks > 1:
            yield field, f"only one of its {medium.tracks} audio tracks is used, the first that can be decoded; remove the others"


def _reference_images(request: VideoRequest) -> dict[str, InputImage]:
    images = request.reference_images if isinstance(request, Native) else ()
    return {f"reference_images.{index}": image for index, image in enumerate(images)}


def is_edit(body: Body, record: Mapping[str, Any]) -> bool:
    """Return whether a request edits its reference video. `record` has the request's fields by name.

    An edit inherits the reference video's frame rate. Other requests use a reference video only as a guide.
    """
    return body.is_edit or record["pipeline"] == "retake" or "mask" in record or "mask_video" in record


def clip_rate(clip: Footage) -> float:
    """Return the frame rate of an edit of this clip."""
    return possible_rate(probe_footage(clip))


def rate_warnings(request: VideoRequest, clip: Footage) -> list[str]:
    """Return a warning if the request's frame rate differs from its reference video's, or if that video has a variable frame rate."""
    shape = probe_footage(clip)
    own = shape.frame_rate
    rate = request.frame_rate
    if abs(rate / own - 1) < FRAME_RATE_REL_TOLERANCE:
        uneven = f"its frames come at uneven times, and {shape.crowded_frames} of them have no place at {own:.5g} a second"
        return [f"reference_video: {uneven}; set a higher fps to keep them"] if shape.crowded_frames else []
    change = f"its {own:.5g} frames a second become {rate:.5g}, so frames are {'left out' if rate < own else 'repeated'}"
    way_out = f"; set fps to {own:.5g} to keep its rate" if clip_rate(clip) == own else ""
    return [f"reference_video: {change}{way_out}"]


def with_keyframe_last(request: VideoRequest) -> VideoRequest:
    """Move a request's one keyframe to its last frame."""
    assert isinstance(request, KeyframeInterpolation), "other pipelines refuse keyframes"
    (keyframe,) = request.keyframes
    last = keyframe.model_copy(update={"frame": request.num_frames - 1})
    return request.model_copy(update={"keyframes": (last,)})


def at_clip_length(request: VideoRequest, clip: Footage, *, family: Family) -> tuple[VideoRequest, list[str]]:
    """Give a request the shortest length that has all frames of its reference video, and say what differs."""
    rate = request.frame_rate
    lengths = request.lengths(family)
    own = probe_footage(clip).frames_at(rate) - 1
    _, covered = request.frame_count_limits(family)  # frames covered by the clip, or by a shorter mask
    possible = [length for length in lengths if 1 < length <= covered]
    if not possible:
        return request, []  # planning refuses the clip
    frames = next((length for length in possible if length >= own), possible[-1])
    request = request.model_copy(update={"num_frames": frames})
    if frames > own + 1:
        held = f"its {own} frames become {frames}, the next length that {family.name} can make, so its last frame is held"
        return request, [f"reference_video: {held}"]
    if frames >= own:
        return request, []
    reason = f"{family.name} makes no longer video" if frames == lengths[-1] else "mask_video is too short for more"
    used = f"only the first {frames / rate:.2f} s of its {own / rate:.2f} s are used, {frames} of {own} frames"
    return request, [Loss(f"reference_video: {used}, since {reason}; {TOO_LONG_HINT}", field="reference_video")]


def cut_media(request: VideoRequest, *, family: Family, has_length: bool, strict: bool) -> Iterator[str]:
    """Say which other media last longer than the video. With `has_length` the client has chosen where it ends."""
    seconds = request.video.seconds
    for field, medium in request.trimmed_uploads().items():
        own = probe_footage(medium).seconds if isinstance(medium, Footage) else probe_audio(medium)
        if field == "reference_video" or own <= seconds + AUDIO_PADDING_SECONDS:
            continue
        name, is_listed, _ = field.partition(".")
        used = f"{field}: only the first {seconds:.2f} s of its {own:.2f} s are used"
        can_grow = is_listed and request.num_frames < request.lengths(family)[-1]
        if not has_length:
            yield Loss(f"{used}; {'set seconds for more, or for that part' if can_grow else TOO_LONG_HINT}", field=name)
        elif is_listed:  # the video does not play along with these, so its length may not be meant for them
            warning = f"{used}; {'set seconds for more' if can_grow else 'cut it to the part that counts'}"
            yield Loss(warning, field=name) if strict else warning


def size_warnings(request: VideoRequest, clip: Footage, *, strict: bool) -> list[str]:
    """Warn if an edit does not have the size of its clip. Raises InvalidRequestError instead for a `strict` request."""
    own, size = (f"{each.width}x{each.height}" for each in (probe_footage(clip), request.video))
    if own == size:
        return []
    warning = f"size: the clip's {own} becomes {size}; set size to choose it yourself"
    if strict:
        raise InvalidRequestError(warning, field="size")
    return [warning]


def changed_span(request: VideoRequest, *, family: Family, strict: bool) -> list[FieldChange]:
    """Return how the ends of a retake's span move to whole latent frames. Small moves count only for a `strict` request."""
    if not isinstance(request, Retake) or request.span[0] >= request.span[1]:
        return []
    rate = request.frame_rate
    slack = 1 if strict else RETAKE_TOLERANCE_SECONDS * request.frame_rate
    ends = zip(("from_seconds", "to_seconds"), request.span, request.made_frames(family.grid), strict=True)
    return [(field, f"{getattr(request, field):g}", f"{made / rate:.4g}") for field, asked, made in ends if abs(made - asked) > slack]
