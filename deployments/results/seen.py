"""Find out whether a job would sample frames again that its client has already seen.

For example, an extension of a video begins with the original video's frames. These normally come from the result cache.
If they are sampled again, the server must notice, because they could come out differently. The weights may have changed.
And even the same weights round differently in another batch, and a sampler magnifies the difference.
"""

from collections.abc import Container, Iterable
from typing import Any, cast

from aiprod_components.calls import DecodeAudio, DecodeVideo, Denoise, Refine, Sample
from aiprod_components.families.base import Family
from aiprod_components.pipelines.request.derived import as_extendable, source_of
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.plan import Plan, Ref


def source_chunks(plan: Plan, request: VideoRequest, family: Family) -> tuple[str, ...]:
    """Return the names of the steps in an extension's plan that produce the frames and audio of the original video.

    The original video is the one that `request` extends directly. That video may be an extension itself.
    """
    chunk_count = len(source_of(as_extendable(request, family), family).spans(family))
    # The calls that decode the video and the audio have one input ("clip") per chunk. A clip refers to the step that makes it.
    calls = {step.name: step.call for step in plan.steps}
    decode_call = cast(DecodeVideo, calls[plan.output])
    audio_call = calls[decode_call.sound.step] if isinstance(decode_call.sound, Ref) else None
    audio_clips = audio_call.clips if isinstance(audio_call, DecodeAudio) else ()
    return tuple(cast(Ref[Any], clip).step for clip in (*decode_call.clips[:chunk_count], *audio_clips[:chunk_count]))


def needs_sampling(plan: Plan, names: Iterable[str], *, cached: Container[str]) -> bool:
    """Return whether computing the steps `names` would run a sampler, given that the steps in `cached` have stored results."""
    needed = set(names)
    for step in reversed(plan.steps):
        if step.name in needed and step.name not in cached:
            if isinstance(step.call, Denoise | Refine | Sample):
                return True
            needed.update(step.inputs)
    return False
