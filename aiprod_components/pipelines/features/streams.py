"""Add streaming to the plan of a long video: one extra step per chunk encodes it for playback at once.

The video's own steps do not change, so its file is the same with and without a stream.
"""

from dataclasses import replace
from typing import Any, cast

from aiprod_components.calls import DecodeAudio, DecodeTiny, DecodeVideo, Refine
from aiprod_components.calls.stream import EncodePart, EncodeTinyPart
from aiprod_components.plan import Plan, Ref, Step


def with_stream_parts(plan: Plan) -> Plan:
    """Add one step for each chunk, which encodes the chunk as a part of the stream.

    A video of one chunk gets none, since nothing could be shown before it is finished.
    """
    calls = {step.name: step.call for step in plan.steps}
    video = calls[plan.output]
    if not isinstance(video, DecodeVideo) or len(video.clips) == 1:
        return plan
    whole_audio = calls[video.sound.step] if isinstance(video.sound, Ref) else None
    encode = EncodeTinyPart if isinstance(video, DecodeTiny) else EncodePart
    steps = list(plan.steps)
    start_frames = [0]  # each chunk's first frame in the whole video
    for number, clip in enumerate(video.clips):
        # The step that makes this chunk is not always a `Refine`, but every such call has the chunk's shape in its
        # field `video`.
        shape = cast(Refine, calls[cast(Ref[Any], clip).step]).video
        name = f"part_{number + 1}"
        audio = video.sound
        audio_start = 0.0
        if isinstance(whole_audio, DecodeAudio):
            # Decode the audio together with the previous chunk's. On its own it would start with a click.
            first = max(number - 1, 0)
            both_chunks = replace(shape, num_frames=start_frames[number] + shape.num_frames - start_frames[first])
            repeated_latents = (0, *whole_audio.heard[first + 1 : number + 1])  # at the start of each of the chunks
            decode = DecodeAudio(whole_audio.clips[first : number + 1], both_chunks, repeated_latents)
            steps.append(Step(f"{name}_sound", decode))
            audio = Ref[Any](f"{name}_sound")
            audio_start = plan.grid.audio_latent(start_frames[first], frame_rate=shape.frame_rate) / plan.grid.audio_rate
        chunk = type(video)((clip,), shape, sound=audio, decoded=video.decoded[number : number + 1])
        chunk = replace(chunk, kept_frames=video.kept_frames, kept_audio=video.kept_audio)
        # The frames that overlap the previous chunk are left out of this part. A chunk that was decoded earlier lacks
        # them already.
        repeated = video.overlap if number else 0
        part = encode(
            number=number,
            chunk=chunk,
            start=start_frames[number] + repeated,
            repeated=0 if chunk.decoded else repeated,
            audio_start=audio_start,
            is_last=clip == video.clips[-1],
        )
        steps.append(Step(name, part, is_aside=True))
        start_frames.append(start_frames[number] + shape.num_frames - video.overlap)
    # A plan's output is its last step without `is_aside`, so the video goes last.
    return replace(plan, steps=tuple(sorted(steps, key=lambda step: step.name == plan.output)))
