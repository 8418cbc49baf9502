"""Derive a new request from that of an earlier video: a remix with another prompt, or an extension.

A long video is generated in consecutive chunks. `prompt` is for the first chunk, and `next_prompts` for the later chunks.

An extension is simply the request for the whole longer video. The steps of its first chunks are identical to those of the
earlier video, so their results come from the result cache.
"""

from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import UNCHAINED, Family
from aiprod_components.pipelines.request.field_errors import validated
from aiprod_components.pipelines.request.film import Film
from aiprod_components.pipelines.request.mixins import Extendable
from aiprod_components.pipelines.request.video_request import CHAINING_HINT, VideoRequest, check_text

FILM_HINT = "send it again with the same seed and other shots; only those are computed"


def remix_request(request: VideoRequest, *, prompt: str) -> VideoRequest:
    """Return the request with another prompt for all chunks. Raises InvalidRequestError for an invalid prompt."""
    if isinstance(request, Film):
        raise InvalidRequestError("a film cannot be remixed", field="prompt", hint=FILM_HINT)
    unchanged = {name: value for name, value in request if name != "next_prompts"}
    return validated(type(request), unchanged | {"prompt": prompt})


def as_extendable(request: VideoRequest, family: Family) -> Extendable:
    """Return the request if its video can be extended. Raises InvalidRequestError."""
    if isinstance(request, Film):
        raise InvalidRequestError("extends: a film cannot be extended", field="extends", hint=FILM_HINT)
    if not request.has_frames:  # the result has no frames, only audio
        raise InvalidRequestError("extends: an audio file cannot be extended; ask for a longer one with the same seed", field="extends")
    if family.chaining == UNCHAINED:
        raise InvalidRequestError(f"extends: {family.name} cannot continue a video", field="extends", hint=CHAINING_HINT)
    if not isinstance(request, Extendable):
        raise InvalidRequestError(f"extends: a video of {request.pipeline} cannot be extended; ask for a longer one", field="extends")
    return request


def extend_request(request: VideoRequest, *, prompt: str, num_frames: int, family: Family) -> VideoRequest:
    """Return the request for a longer video: the request's own chunks, then `num_frames` more frames with `prompt`.

    `num_frames` is rounded down to a multiple of `family.grid.time`, the number of frames per latent frame.
    If the request has `double_frame_rate`, `num_frames` counts the frames before the doubling.

    Raises InvalidRequestError if the rounding leaves no frames, if the video would be too long, or for an invalid
    prompt.
    """
    request = as_extendable(request, family)
    prompt = remix_request(request, prompt=prompt).prompt  # validates the prompt, which `model_copy` below would not do
    check_text(prompt, family=family, field="prompt")
    added_frames = num_frames - num_frames % family.grid.time
    max_added = family.limits.max_frames - request.num_frames
    if not family.grid.time <= added_frames <= max_added:
        raise InvalidRequestError(
            _length_error_message(num_frames, max_added=max_added, request=request, family=family), field="num_frames"
        )
    # `extends` lists the lengths, in frames, of all earlier videos that the new video continues.
    longer = {"num_frames": request.num_frames + added_frames, "extends": (*request.extends, request.num_frames), "output_format": "mp4"}
    # The existing chunks keep their prompts, and the added frames get the new prompt.
    return request.model_copy(update=longer | {"next_prompts": (*request.chunk_prompts(family)[1:], prompt)})


def source_of(extension: Extendable, family: Family) -> Extendable:
    """Return the request of the video that an extension continues directly."""
    *earlier, num_frames = extension.extends
    source = extension.model_copy(update={"num_frames": num_frames, "extends": tuple(earlier)})
    return source.model_copy(update={"next_prompts": extension.next_prompts[: len(source.spans(family)) - 1]})


def _length_error_message(num_frames: int, *, max_added: int, request: VideoRequest, family: Family) -> str:
    if max_added < family.grid.time:
        return f"num_frames: a video of {request.num_frames} frames is as long as {family.name} makes one, so none can be added"
    return f"num_frames must be {family.grid.time} to {max_added} more for a video of {request.num_frames} frames, got {num_frames}"
