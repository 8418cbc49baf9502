"""Give a request the length of its clip, and say what its media lose to its size and length."""

from collections.abc import Iterator

from aiprod_components.families.base import Family
from aiprod_components.pipelines.video_request import VideoRequest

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


def at_clip_length(request: VideoRequest, *, family: Family, whole: bool) -> tuple[VideoRequest, list[str]]:
    """Fit the default length of a request to its reference video, and warn if that is longer.

    The video is never longer than the clip. With `whole` it is as long, within the model's limit.
    """
    _, covered = request.given_frames()  # one more than the clip has
    wanted = max(request.num_frames, covered - 1) if whole else request.num_frames
    most = min(wanted, covered)
    possible = [length for length in request.lengths(family) if 1 < length <= most]
    if not possible:
        return request, []  # planning refuses the clip
    frames = possible[-1]
    request = request.model_copy(update={"num_frames": frames})
    if covered - frames <= family.grid.time:
        return request, []
    rate = request.frame_rate
    used = f"only the first {frames / rate:.2f} s of its {(covered - 1) / rate:.2f} s are used"
    is_longest = frames == request.lengths(family)[-1]
    way_out = f"{family.name} makes no longer video" if is_longest else "set seconds for more"
    return request, [f"reference_video: {used}; {way_out}"]
