"""Add streaming to the plan of a long video, so that a client can play the video while it is being made.

A long video is generated in chunks, which `DecodeVideo` lists as `clips`. An extra step encodes each chunk as soon as
it is finished. The plan's other steps do not change, so the final file is the same with and without a stream.
"""

from dataclasses import replace
from itertools import accumulate
from typing import Any, cast

from aiprod_components.calls import DecodeAudio, DecodeTiny, DecodeVideo, Refine
from aiprod_components.calls.decoding import DecodeTail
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
    # Each clip refers to the step that makes it, whose call has the chunk's shape. It need not be a `Refine`.
    shapes = [cast(Refine, calls[cast(Ref[Any], clip).step]).video for clip in video.clips]
    shapes = [replace(shape, height=video.video.height, width=video.video.width) for shape in shapes]  # the decoder enlarges drafts
    overlaps = [0, *[video.overlap] * (len(shapes) - 1)]  # how many first frames of each chunk repeat the previous one
    if video.splices:
        shapes = [replace(video.video, num_frames=splice.end) for splice in video.splices]
        overlaps = [splice.overlap for splice in video.splices]
    # The frame of the whole video that follows each chunk, and the one at which each begins.
    ends = list(accumulate(shape.num_frames - overlap for shape, overlap in zip(shapes, overlaps, strict=True)))
    starts = [end - shape.num_frames for end, shape in zip(ends, shapes, strict=True)]
    for number, clip in enumerate(video.clips):
        name = f"part_{number + 1}"
        audio = video.sound
        audio_start = 0.0
        if isinstance(whole_audio, DecodeAudio):
            # Decode this chunk's audio together with the previous chunk's audio. Decoded alone, it would start with a click.
            previous = max(number - 1, 0)  # chunk 0 has no previous chunk, and is decoded alone
            decode = _audio_of_chunks(whole_audio, previous, number, num_frames=ends[number] - starts[previous])
            steps.append(Step(f"{name}_sound", decode))
            audio = Ref[Any](f"{name}_sound")
            audio_start = starts[previous] / video.video.frame_rate  # in the whole video, in seconds
            if not video.splices:  # the audio of such a chunk begins at a whole latent
                audio_start = plan.grid.audio_latent(starts[previous], frame_rate=video.video.frame_rate) / plan.grid.audio_rate
        # Build a decoding call of the same class as the whole video's call, but for this chunk alone.
        chunk = type(video)((clip,), shapes[number], sound=audio, decoded=video.decoded[number : number + 1])
        chunk = replace(chunk, kept_frames=video.kept_frames, kept_audio=video.kept_audio)
        if video.splices:
            splice = replace(video.splices[number], previous=_tail_before(plan, number, chunks=len(shapes)))
            chunk = replace(chunk, video=replace(chunk.video, num_frames=splice.end - splice.overlap), splices=(splice,))
        # The frames that overlap the previous chunk are left out of this part. An earlier step that has decoded the chunk
        # (`chunk.decoded`) has dropped them already, and so does a splice.
        part = encode(
            number=number,
            chunk=chunk,
            start=starts[number] + overlaps[number],
            repeated=0 if chunk.decoded or chunk.splices else overlaps[number],
            audio_start=audio_start,
            is_last=clip == video.clips[-1],
        )
        steps.append(Step(name, part, is_side_effect=True))
    # A plan's output is its last step without `is_side_effect`, so the video goes last.
    return replace(plan, steps=tuple(sorted(steps, key=lambda step: step.name == plan.output)))


def _audio_of_chunks(whole: DecodeAudio, first: int, last: int, *, num_frames: int) -> DecodeAudio:
    """Return the call that decodes the audio of some chunks. The first of them begins that audio, so it repeats nothing."""
    later = slice(first + 1, last + 1)
    call = DecodeAudio(whole.clips[first : last + 1], replace(whole.video, num_frames=num_frames), (0, *whole.heard[later]))
    return replace(call, splices=(replace(whole.splices[first], overlap=0), *whole.splices[later])) if whole.splices else call


def _tail_before(plan: Plan, number: int, *, chunks: int) -> Ref[Any] | None:
    """Return the frames that a chunk of the plan's video begins with. A plugin's pipeline may have made other long clips before."""
    tails = [Ref[Any](step.name) for step in plan.steps if isinstance(step.call, DecodeTail)]
    return tails[number - chunks] if number else None
