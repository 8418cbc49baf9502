"""Add streaming to the plan of a long video, so that a client can play the video while it is being made.

A long video is generated in chunks, which `DecodeVideo` lists as `clips`. An extra step encodes each chunk as soon as
it is finished. The plan's other steps do not change, so the final file is the same with and without a stream.
"""

from dataclasses import replace
from typing import Any, cast

from aiprod_components.calls import DecodeAudio, DecodeTiny, DecodeVideo, Refine
from aiprod_components.calls.stream import EncodePart, EncodeTinyPart
from aiprod_components.plan import Plan, Ref, Step
from aiprod_components.values import NPY


def with_stream_parts(plan: Plan) -> Plan:
    """Add one step for each chunk, which encodes the chunk as a part of the stream.

    The plan is returned unchanged if the video has only one chunk, or is raw frames (a stream is always mp4).
    It is also unchanged if a plugin edits the decoded video, or uses another model's decoder.
    """
    calls = {step.name: step.call for step in plan.steps}
    video = calls[plan.output]
    if not isinstance(video, DecodeVideo) or len(video.clips) == 1 or video.container == NPY or plan.steps[-1].other_family is not None:
        return plan
    # The call that makes the whole video's audio, if a step of the plan makes it.
    whole_audio = calls[video.sound.step] if isinstance(video.sound, Ref) else None
    encode = EncodeTinyPart if isinstance(video, DecodeTiny) else EncodePart
    steps = list(plan.steps)
    start_frames = [0]  # each chunk's first frame in the whole video
    for number, clip in enumerate(video.clips):
        # `clip` refers to the step that makes this chunk. That step's call has the chunk's shape in its field `video`.
        # The call need not be a `Refine`; the cast only satisfies the type checker.
        shape = cast(Refine, calls[cast(Ref[Any], clip).step]).video
        name = f"part_{number + 1}"
        audio = video.sound
        audio_start = 0.0
        if isinstance(whole_audio, DecodeAudio):
            # Decode this chunk's audio together with the previous chunk's audio. Decoded alone, it would start with a click.
            previous = max(number - 1, 0)  # chunk 0 has no previous chunk, and is decoded alone
            both_chunks = replace(shape, num_frames=start_frames[number] + shape.num_frames - start_frames[previous])
            # `heard` tells for each chunk how many of its first audio latents repeat the chunk before it. The decoder drops
            # these latents. The earlier of the two chunks begins this audio, so it drops none.
            repeated_latents = (0, *whole_audio.heard[previous + 1 : number + 1])
            decode = DecodeAudio(whole_audio.clips[previous : number + 1], both_chunks, repeated_latents)
            steps.append(Step(f"{name}_sound", decode))
            audio = Ref[Any](f"{name}_sound")
            # The time in the whole video, in seconds, at which this decoded audio begins.
            audio_start = plan.grid.audio_latent(start_frames[previous], frame_rate=shape.frame_rate) / plan.grid.audio_rate
        # Build a decoding call of the same class as the whole video's call, but for this chunk alone.
        chunk = type(video)((clip,), shape, sound=audio, decoded=video.decoded[number : number + 1])
        chunk = replace(chunk, kept_frames=video.kept_frames, kept_audio=video.kept_audio)
        # The frames that overlap the previous chunk are left out of this part. If an earlier step has decoded the chunk
        # (`chunk.decoded`), that step has dropped those frames already.
        repeated = video.overlap if number else 0
        part = encode(
            number=number,
            chunk=chunk,
            start=start_frames[number] + repeated,
            repeated=0 if chunk.decoded else repeated,
            audio_start=audio_start,
            is_last=clip == video.clips[-1],
        )
        steps.append(Step(name, part, is_side_effect=True))
        start_frames.append(start_frames[number] + shape.num_frames - video.overlap)
    # A plan's output is its last step without `is_side_effect`, so the video goes last.
    return replace(plan, steps=tuple(sorted(steps, key=lambda step: step.name == plan.output)))
