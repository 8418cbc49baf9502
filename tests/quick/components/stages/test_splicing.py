"""Chunks that begin with given frames join without a doubled frame, a change of colour or a shift of the audio."""

import pytest
import torch

from aiprod_components.calls.decoding import DecodeTail, Splice
from aiprod_components.stages.splicing import splice_audio, splice_frames, tail_of
from aiprod_components.tensors import Tail, Waveform
from aiprod_components.values import VideoShape


def scene(count):
    """Return frames of colour ramps, which move by a pixel in each frame."""
    ramp = torch.linspace(60, 180, 64)
    image = torch.stack([ramp.expand(64, 64), ramp.expand(64, 64).T, ramp.flip(0).expand(64, 64)], dim=-1)
    return torch.stack([image.roll(number, dims=1) for number in range(count)]).byte()


def in_pieces(*chunks):
    return (piece[None] for chunk in chunks for piece in chunk.split(4))


def joined(chunks, splices):
    return torch.cat(list(splice_frames(in_pieces(*chunks), splices)), dim=1)[0]


def tail(chunk, splice, count):
    return tail_of(in_pieces(chunk), DecodeTail((), VideoShape(1, 64, 64, 16.0), splices=(splice,), num_frames=count))


@pytest.mark.parametrize("overlap", [1, 5])
def test_each_frame_is_shown_once_and_those_beyond_the_end_are_not(overlap):
    frames = scene(30)
    chunks = [frames[:9], frames[9 - overlap : 18 - overlap], frames[18 - 2 * overlap : 27 - 2 * overlap]]
    made = joined(chunks, [Splice(9, 0, 9), Splice(9, overlap, 9), Splice(9, overlap, 7)])
    assert torch.equal(made, frames[: 25 - 2 * overlap])


def test_a_models_shift_of_colour_does_not_add_up_over_twenty_chunks():
    def draw(given):
        """Stands in for a model that holds the given frame, with more contrast and more red."""
        return ((given.float() - 120) * 1.06 + 120 + torch.tensor([5.0, 0.0, -3.0])).round().clamp(0, 255).byte().expand(5, -1, -1, -1)

    first = uncorrected = scene(1)
    chunks = [first.expand(5, -1, -1, -1)]
    splices = [Splice(5, 0, 5)]
    latest = tail(chunks[0], splices[0], 1)
    for _ in range(20):
        chunks.append(draw(latest.pixels[0]))
        splices.append(Splice(5, 1, 5))
        latest = tail(chunks[-1], Splice(5, 1, 5, latest), 1)
        uncorrected = draw(uncorrected)[:1]
    made = joined(chunks, splices)
    assert torch.equal(made[-1], latest.pixels[0, 0])
    assert (uncorrected.float() - first).abs().mean() > 50
    assert (made[-1].float() - first).abs().mean() < 1  # rounding to bytes


def test_a_change_of_light_within_a_chunk_stays():
    frames = (scene(9) * torch.linspace(1, 0.3, 9)[:, None, None, None]).byte()
    assert torch.equal(joined([frames[:5], frames[4:]], [Splice(5, 0, 5), Splice(5, 1, 5)]), frames)


def test_a_flat_frame_does_not_stretch_the_contrast_of_what_follows():
    black = torch.zeros(5, 64, 64, 3, dtype=torch.uint8)
    fading_in = torch.cat([black[:1], scene(4)])
    assert torch.equal(joined([black, fading_in], [Splice(5, 0, 5), Splice(5, 1, 5)])[5:], scene(4))


def test_the_tail_of_a_short_chunk_reaches_back_into_the_one_before():
    frames = scene(13)
    made = tail(frames, Splice(13, 9, 13, Tail(frames[None, :9])), 9)
    assert torch.equal(made.pixels[0], frames[4:])


def test_audio_stays_in_step_over_many_seams():
    """Each chunk clicks at its own frame 3. A frame has 1333.3 samples, so rounding each chunk's length would add up."""
    samples = torch.zeros(1, 2, 12_000)
    samples[:, :, 4000] = 1
    splices = [Splice(8, 0, 8), *[Splice(8, 1, 8)] * 29]
    made = splice_audio([Waveform(samples, 32_000)] * 30, splices, frame_rate=24.0).samples
    assert made.shape[2] == round(211 / 24 * 32_000)
    assert made[0, 0].nonzero()[:, 0].tolist() == [round((7 * chunk + 3) / 24 * 32_000) for chunk in range(30)]


def test_audio_has_no_jump_at_a_seam():
    chunks = [Waveform(torch.full((1, 1, 8000), level), 24_000) for level in (0.5, -0.5)]
    made = splice_audio(chunks, [Splice(8, 0, 8), Splice(8, 1, 8)], frame_rate=24.0).samples[0, 0]
    assert made.diff().abs().max() < 0.002 and (made[0], made[-1]) == (0.5, -0.5)
