"""Find the steps that produced frames which a client already has, such as the beginning of an extended video.

Such frames must not be sampled again unnoticed. Other weights give other frames, and even the same ones differ by
rounding in another batch, which a sampler magnifies.
"""

from collections.abc import Container, Iterable
from typing import Any, cast

from aiprod_components.calls import DecodeAudio, DecodeVideo, Denoise, Refine
from aiprod_components.families.base import Family
from aiprod_components.pipelines.request.mixins import Chunked
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.plan import Plan, Ref


def source_chunks(plan: Plan, request: VideoRequest, family: Family) -> tuple[str, ...]:
    """Return the steps in an extension's plan that yield the frames and audio of the video which it extends."""
    assert isinstance(request, Chunked), "only such a video is extended"
    source = request.model_copy(update={"num_frames": request.extends[-1], "extends": request.extends[:-1]})
    count = len(source.spans(family))
    calls = {step.name: step.call for step in plan.steps}
    video = cast(DecodeVideo, calls[plan.output])
    audio = calls[video.sound.step] if isinstance(video.sound, Ref) else None
    heard = audio.clips if isinstance(audio, DecodeAudio) else ()
    return tuple(cast(Ref[Any], clip).step for clip in (*video.clips[:count], *heard[:count]))


def needs_sampling(plan: Plan, names: Iterable[str], *, cached: Container[str]) -> bool:
    """Return whether computing these steps from the stored results would run a sampler."""
    needed = set(names)
    for step in reversed(plan.steps):
        if step.name in needed and step.name not in cached:
            if isinstance(step.call, Denoise | Refine):
                return True
            needed.update(step.inputs)
    return False
