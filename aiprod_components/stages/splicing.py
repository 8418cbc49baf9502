"""Join the chunks of a long video, each of which a model has begun with the last frames of the video so far.

The model draws those frames again, so they are left out. Their two versions also show how far a pass through the VAE and the
model has shifted the colours. That shift is undone in the whole chunk, since it would otherwise add up from chunk to chunk.
"""

import math
from collections import deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import cast

import torch
import torch.nn.functional as F
from jaxtyping import Float, UInt8
from torch import Tensor

from aiprod_components.calls.decoding import DecodeTail, Splice
from aiprod_components.media.output.technical_check import cells_of
from aiprod_components.stages.video_file import Pixels
from aiprod_components.tensors import Tail, Waveform

Frame = UInt8[Tensor, "H W 3"]

# The limits of a correction. Frames that differ by more show something else, as when a model has ignored the given ones.
MAX_GAIN = 1.25
MAX_SHIFT = 32.0  # of a channel's mean, in levels of 255
NOISE_VARIANCE = 4.0  # in levels squared; it keeps the gain of a flat frame at 1


@dataclass(frozen=True)
class ColourCorrection:
    """Scales and shifts each colour channel."""

    gain: Float[Tensor, "3"]
    offset: Float[Tensor, "3"]

    @classmethod
    def between(cls, drawn: Sequence[Frame], given: Sequence[Frame]) -> "ColourCorrection":
        """Return the correction that gives the `drawn` frames the mean and the contrast of the `given` ones.

        It compares coarse cells, since the drawn frames have less fine detail, which is no loss of contrast.
        """
        (drawn_variance, drawn_mean), (given_variance, given_mean) = (
            torch.var_mean(cells_of(torch.stack(list(frames))), dim=(0, 1, 2)) for frames in (drawn, given)
        )
        gain = ((given_variance + NOISE_VARIANCE) / (drawn_variance + NOISE_VARIANCE)).sqrt().clamp(1 / MAX_GAIN, MAX_GAIN)
        mean = drawn_mean + (given_mean - drawn_mean).clamp(-MAX_SHIFT, MAX_SHIFT)
        return cls(gain, mean - gain * drawn_mean)

    def apply(self, frame: Frame) -> Frame:
        # Whole rows are several times as fast as pixels of three values.
        gain, offset = (each.repeat(frame.shape[1]) for each in (self.gain, self.offset))
        return torch.addcmul(offset, frame.flatten(1), gain).round_().clamp_(0, 255).byte().view(frame.shape)


def splice_frames(pieces: Iterator[Pixels], splices: Sequence[Splice]) -> Iterator[Pixels]:
    """Yield the frames that the video shows, from `pieces` that hold all frames of its chunks. Without splices, yield the pieces."""
    if not splices:
        yield from pieces
        return
    frames = (frame for piece in pieces for frame in piece[0])
    latest = deque(_frames_before(splices[0]), maxlen=max(splice.overlap for splice in splices))
    for splice in splices:
        repeated = list(islice(frames, splice.overlap))
        correction = ColourCorrection.between(repeated, list(latest)[-splice.overlap :]) if repeated else None
        for number, frame in enumerate(islice(frames, splice.num_frames - splice.overlap), start=splice.overlap):
            if number < splice.end:
                shown = frame if correction is None else correction.apply(frame)
                latest.append(shown)
                yield shown[None, None]
    assert next(frames, None) is None, "each chunk decodes to the frames that its splice says"


def tail_of(pieces: Iterator[Pixels], call: DecodeTail) -> Tail:
    """Return the last frames of the video so far, from the pieces of its latest chunk. A short chunk adds only some of them."""
    latest = deque(_frames_before(call.splices[0]), maxlen=call.num_frames)
    latest.extend(piece[0, 0] for piece in splice_frames(pieces, call.splices))
    return Tail(torch.stack(list(latest))[None])


def _frames_before(splice: Splice) -> list[Frame]:
    return [] if splice.previous is None else list(cast(Tail, splice.previous).pixels[0])


def splice_audio(chunks: Sequence[Waveform], splices: Sequence[Splice], *, frame_rate: float) -> Waveform:
    """Join the chunks' audio in step with their frames. Two chunks cross-fade during the frames that they share, since a cut clicks."""
    rate = chunks[0].sample_rate
    joined = chunks[0].samples[:, :, :0]
    shown_frames = 0
    for chunk, splice in zip(chunks, splices, strict=True):
        first_frame = shown_frames - splice.overlap
        shown_frames = first_frame + splice.end
        # From the frames' numbers in the whole video, so that rounding errors do not add up.
        begin, end = (round(frame / frame_rate * rate) for frame in (first_frame, shown_frames))
        samples = F.pad(chunk.samples, (0, end - begin - chunk.samples.shape[2]))  # a negative amount cuts
        shared = joined.shape[2] - begin
        angle = torch.linspace(0, math.pi / 2, shared)  # sine and cosine keep the power of unrelated signals constant
        faded = joined[:, :, begin:] * angle.cos() + samples[:, :, :shared] * angle.sin()
        joined = torch.cat([joined[:, :, :begin], faded, samples[:, :, shared:]], dim=2)
    return Waveform(joined, rate)
