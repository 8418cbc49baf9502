"""Restore the unedited parts of a source video in the decoded result of an edit.

An edit changes only a time span or a masked region. The other frames, pixels and audio are copied from the source.
"""

from collections.abc import Iterator
from dataclasses import asdict, replace

import numpy as np
import torch
from jaxtyping import UInt8
from torch import Tensor

from aiprod_components.calls.preserved import PreservedAudio, PreservedFrames
from aiprod_components.media.audio import OUTPUT_SAMPLE_RATE, read_audio, to_played
from aiprod_components.media.footage import DEFAULT_FIELD, read_footage
from aiprod_components.media.mask_meaning import MIN_SELECTED_WEIGHT
from aiprod_components.media.masks import read_mask
from aiprod_components.tensors import Waveform
from aiprod_components.values import Footage, InputImage, VideoShape

Pixels = UInt8[Tensor, "1 t H W 3"]
READ_BYTES = 500_000_000  # max bytes of source frames in RAM at a time
FADE_SECONDS = 0.01  # seconds of crossfade between generated and source audio, since a hard cut clicks


def with_preserved_frames(
    chunks: Iterator[Pixels], preserved: PreservedFrames | None, video: VideoShape, *, start: int = 0
) -> Iterator[Pixels]:
    """Yield the decoded chunks of `video`, with the source's pixels copied into the preserved frames.

    `start` is the frame number at which the first chunk begins. If `preserved` has a mask, the region that the mask
    selects keeps its generated pixels, and only the rest of each frame is copied.
    """
    if preserved is None:
        yield from chunks
        return
    field = "mask" if isinstance(preserved.mask, InputImage) else "mask_video"  # the request field that errors name
    so_far = replace(video, num_frames=start + video.num_frames)
    masks = None if preserved.mask is None else read_mask(preserved.mask, so_far, field=field).frames
    sources = _read_preserved(preserved, video, start=start)
    for chunk in chunks:
        numbers = range(start, start + chunk.shape[1])  # the numbers of this chunk's frames in the whole video
        copied = [number for number in numbers if any(first <= number < end for first, end in preserved.spans)]
        output = chunk.clone() if copied else chunk  # never change `chunk` itself: other steps may read the same tensor
        for number in copied:
            frame = output[0, number - start]
            source = next(sources)
            if masks is None:
                frame.copy_(source)
            else:
                is_edited = torch.from_numpy(masks[number] >= MIN_SELECTED_WEIGHT)[..., None]
                frame.copy_(torch.where(is_edited, frame, source))
        yield output
        start = numbers.stop


def _read_preserved(preserved: PreservedFrames, video: VideoShape, *, start: int) -> Iterator[UInt8[Tensor, "H W 3"]]:
    """Yield the source's preserved frames, from the frame number `start` on."""
    for first, end in preserved.spans:
        yield from read_in_pieces(preserved.footage, video, range(max(first, start), min(end, start + video.num_frames)))


def read_in_pieces(footage: Footage, video: VideoShape, numbers: range, *, field: str = DEFAULT_FIELD) -> Iterator[UInt8[Tensor, "H W 3"]]:
    """Yield these frames of an upload, at the size and rate of `video`. Its last frame repeats after its end.

    The frames are decoded in pieces of at most READ_BYTES. Each piece gets a new sandbox (the child process that decodes
    uploads), because a sandbox may run only for a limited time.
    """
    at_once = max(READ_BYTES // (3 * video.height * video.width), 1)
    for begin in numbers[::at_once]:
        piece = replace(video, num_frames=min(at_once, numbers.stop - begin))
        yield from torch.from_numpy(read_footage(footage, **asdict(piece), start=begin, holds_last=True, field=field)[0])


def with_preserved_audio(made: Waveform, preserved: PreservedAudio, *, start: float, end: float) -> Waveform:
    """Return the audio between the seconds `start` and `end`: the source's where it is preserved, and elsewhere the generated.

    `made` is the generated audio, and begins at `start`.
    """
    source = read_audio(preserved.source, sample_rate=OUTPUT_SAMPLE_RATE, start=start, seconds=end - start)
    generated = to_played(made.samples[0].float().numpy(), rate=made.sample_rate, count=source.shape[1])
    times = start + np.arange(source.shape[1]) / OUTPUT_SAMPLE_RATE
    weights = [np.interp(times, (first - FADE_SECONDS, first, last, last + FADE_SECONDS), (0, 1, 1, 0)) for first, last in preserved.spans]
    weight = np.max(weights, axis=0).astype(np.float32)
    return Waveform(torch.from_numpy(weight * source + (1 - weight) * generated)[None], OUTPUT_SAMPLE_RATE)
