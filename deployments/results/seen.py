"""Find the steps that produced frames which a client already has, such as the beginning of an extended video.

The server must notice if such frames would be sampled again, because they could come out differently. Changed weights
give other frames. Even the same weights round differently in another batch, and a sampler magnifies that.
"""

from collections.abc import Container, Iterable
from typing import Any, cast

from aiprod_components.calls import DecodeAudio, DecodeVideo, Denoise, Refine
from aiprod_components.families.base import Family
from aiprod_components.pipelines.request.mixins import Chunked
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.plan import Plan, Ref


def source_chunks(plan: Plan, request: VideoRequest, family: Family) -> tuple[str, ...]:
    """Return the names of the steps in an extension's plan that produce the frames and audio of the original video."""
    assert isinstance(request, Chunked), "only such a video is extended"
    # A long video is made in chunks. `extends` has the frame counts of the earlier videos, so this rebuilds the request
    # of the original video, to count its chunks.
    source = request.model_copy(update={"num_frames": request.extends[-1], "extends": request.extends[:-1]})
    count = len(source.spans(family))
    calls = {step.name: step.call for step in plan.steps}
    video = cast(DecodeVideo, calls[plan.output])
    audio = calls[video.sound.step] if isinstance(video.sound, Ref) else None
    audio_clips = audio.clips if isinstance(audio, DecodeAudio) else ()
    return tuple(cast(Ref[Any], clip).step for clip in (*video.clips[:count], *audio_clips[:count]))


def needs_sampling(plan: Plan, names: Iterable[str], *, cached: Container[str]) -> bool:
    """Return whether computing the steps `names` would run a sampler, given that the steps in `cached` have stored results."""
    needed = set(names)
    for step in reversed(plan.steps):
        if step.name in needed and step.name not in cached:
            if isinstance(step.call, Denoise | Refine):
                return True
            needed.update(step.inputs)
    return False
