"""Give a request the length and rate of its clip, and say what its media lose to its size, length and rate."""

from collections.abc import Iterator, Mapping
from typing import Any

from aiprod_components.families.base import Family
from aiprod_components.media.footage import probe_footage
from aiprod_components.pipelines.keyframe_interpolation import KeyframeInterpolation
from aiprod_components.pipelines.retake import possible_rate
from aiprod_components.pipelines.video_request import VideoRequest
from aiprod_components.values import Footage
from deployments.service.reading.body import Body

SAME_RATE = 0.002  # as 29.97 and 30 are
LARGE_CROP = 0.15  # of a medium's width or height


def large_crops(request: VideoRequest) -> Iterator[tuple[str, str]]:
    """Yield the field of each medium of which much is cut off, and a sentence on it."""
    video = request.video
    for field, medium in request.framed_media().items():
        if medium.aspect is None:
            continue
        wider = medium.aspect * video.height / video.width
        lost = 1 - min(wider, 1 / wider)
        if lost > LARGE_CROP:
            side = "width" if wider > 1 else "height"
            loss = f"{100 * lost:.0f} % of its {side} is cropped to fit {video.width}x{video.height}"
            yield field, f"{loss}; choose a size of its shape, or crop it yourself"


def is_edit(body: Body, record: Mapping[str, Any]) -> bool:
    """Return whether a request changes its reference video, and so has its length and rate. Others only follow it."""
    return body.is_edit or record["pipeline"] == "retake" or "mask" in record or "mask_video" in record


def clip_rate(clip: Footage) -> float:
    """Return the frame rate of an edit of this clip."""
    return possible_rate(probe_footage(clip))


def rate_warnings(request: VideoRequest, clip: Footage) -> list[str]:
    """Warn if the request does not have the frame rate of its reference video, or that has no steady one."""
    shape = probe_footage(clip)
    own, rate = shape.frame_rate, request.frame_rate
    if abs(rate / own - 1) < SAME_RATE:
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


def at_clip_length(request: VideoRequest, clip: Footage, *, family: Family, whole: bool) -> tuple[VideoRequest, list[str]]:
    """Fit the default length of a request to its reference video, and warn if that is longer.

    The video is at most one frame longer than the clip. With `whole` it is as long, as far as the model can.
    """
    rate, lengths = request.frame_rate, request.lengths(family)
    own = probe_footage(clip).frames_at(rate) - 1
    _, covered = request.given_frames()  # one more than the clip has, or than a shorter mask
    # To repeat the last frame loses less than to cut down to the next length.
    wanted = (own if own in lengths else own + 1) if whole else request.num_frames
    possible = [length for length in lengths if 1 < length <= min(wanted, covered)]
    if not possible:
        return request, []  # planning refuses the clip
    frames = possible[-1]
    request = request.model_copy(update={"num_frames": frames})
    if frames >= own:
        return request, []
    if frames == lengths[-1]:
        way_out = f"{family.name} makes no longer video"
    elif frames + lengths.step <= covered:
        way_out = "set seconds for more"
    elif covered <= own:
        way_out = "mask_video is too short for more"
    else:
        way_out = f"the next length that {family.name} makes is {frames + lengths.step} frames"
    used = f"only the first {frames / rate:.2f} s of its {own / rate:.2f} s are used, {frames} of {own} frames"
    return request, [f"reference_video: {used}; {way_out}"]
