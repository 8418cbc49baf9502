"""Find the steps behind frames that a client already has.

Such frames must not be sampled again unnoticed. Other weights give other frames, and even the same ones differ by
rounding in another batch, which a sampler magnifies.
"""

from collections.abc import Container, Iterable
from typing import Any, cast

from aiprod_components.calls import DecodeVideo, Denoise, DenoiseAgain, Refine
from aiprod_components.families.base import Family
from aiprod_components.pipelines.mixins import Chunked
from aiprod_components.pipelines.video_request import VideoRequest
from aiprod_components.plan import Plan, Ref


def source_chunks(plan: Plan, request: VideoRequest, family: Family) -> tuple[str, ...]:
    """Return the steps of an extension that yield the chunks of the video which it extends."""
    assert isinstance(request, Chunked), "only such a video is extended"
    source = request.model_copy(update={"num_frames": request.extends[-1], "extends": request.extends[:-1]})
    video = next(cast(DecodeVideo, step.call) for step in plan.steps if step.name == plan.output)
    return tuple(cast(Ref[Any], clip).step for clip in video.clips[: len(source.spans(family))])


def samples_anew(plan: Plan, names: Iterable[str], *, kept: Container[str]) -> bool:
    """Return whether the results of these steps cannot be had from those that are kept without a sampler."""
    needed = set(names)
    for step in reversed(plan.steps):
        if step.name in needed and step.name not in kept:
            # A further draft that was not needed has only passed on its input, which is not worth keeping.
            if isinstance(step.call, Denoise | Refine) and not isinstance(step.call, DenoiseAgain):
                return True
            needed.update(step.inputs)
    return False
