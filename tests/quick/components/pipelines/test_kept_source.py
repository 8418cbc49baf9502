"""What an edit keeps is copied from its source, in the file and in the stream."""

import hashlib
import io

import av
import numpy as np
import pytest
import torch

from aiprod_components.architectures import make_family
from aiprod_components.architectures.remote.remote_video import read_remote_video
from aiprod_components.calls.stream import EncodePart
from aiprod_components.media.footage import check_footage, read_footage
from aiprod_components.media.output.encode import encode_chunks
from aiprod_components.media.output.encoders import Encoder
from aiprod_components.media.output.options import Encoding
from aiprod_components.pipelines import parse_request
from aiprod_components.pipelines.features.streams import with_stream_parts
from aiprod_components.pipelines.request.derived import extend_request
from aiprod_components.plan import fill
from aiprod_components.stages import preserved_source
from aiprod_components.stages.video_file import make_part, make_video
from aiprod_components.tensors import Waveform
from aiprod_components.values import InputAudio
from tests.support.components.media.fixtures import no_sandbox as no_sandbox

pytestmark = pytest.mark.usefixtures("no_sandbox")

FAMILY = make_family("miniature")
ENCODER = Encoder(Encoding())
KEPT, MADE = 1200, 400  # the pitches of the source and of the model


def tone(pitch, seconds, rate=16_000):
    return Waveform(0.5 * torch.sin(2 * torch.pi * pitch / rate * torch.arange(round(rate * seconds))).expand(1, 2, -1), rate)


def clip(frames):
    """Return a clip with a tone, whose frames get brighter."""
    pixels = (40 + 3 * torch.arange(frames, dtype=torch.uint8)).reshape(1, -1, 1, 1, 1).expand(1, -1, 64, 64, 3).contiguous()
    return check_footage(encode_chunks([pixels], frame_rate=16, audio=tone(KEPT, frames / 16)), field="reference_video")


def retake(footage, **fields):
    return parse_request({"prompt": "a ball", "reference_video": {"footage": footage}, **fields}, family=FAMILY)


def finished(plan, call=None):
    """Return the file of a plan's video or of a part, for which the model has made black frames and its own tone."""
    call = call or plan.steps[-1].call
    shape = call.chunk.video if isinstance(call, EncodePart) else call.video
    results = {step.name: tone(MADE, step.call.video.seconds) if step.name.endswith("sound") else None for step in plan.steps}
    repeated = call.start and not call.repeated and FAMILY.grid.frames_in(FAMILY.chaining.overlap) if isinstance(call, EncodePart) else 0
    black = torch.zeros(1, shape.num_frames - repeated, 64, 64, 3, dtype=torch.uint8).split(7, dim=1)
    make = make_part if isinstance(call, EncodePart) else make_video
    return make(iter(black), fill(call, results), watermark=None, encoder=ENCODER)


def pitches(data, *seconds):
    with av.open(io.BytesIO(data)) as file:
        heard = np.concatenate([frame.to_ndarray()[0] for frame in file.decode(audio=0)])
    return [20 * np.abs(np.fft.rfft(heard[round(48_000 * at) :][:2400])).argmax() for at in seconds]


def test_a_retake_has_the_very_frames_and_the_audio_of_its_source_around_its_span(monkeypatch):
    monkeypatch.setattr(preserved_source, "READ_BYTES", 5 * 64 * 64 * 3)
    source = clip(31)
    video = finished(retake(source, from_seconds=0.8, to_seconds=1.2).plan(FAMILY))
    expected = read_footage(source, num_frames=33, height=64, width=64, frame_rate=16, holds_last=True)
    expected[:, 9:21] = 0  # the latent frames that the span touches
    assert video.frames_digest == hashlib.sha256(expected.tobytes()).hexdigest()
    assert pitches(video.data, 0.1, 0.65, 1.0, 1.3, 1.8) == [KEPT, KEPT, MADE, KEPT, KEPT]


def test_a_retake_of_less_strength_copies_nothing():
    request = retake(clip(17), from_seconds=0.5, to_seconds=1, reference_video={"footage": clip(17), "strength": 0.5})
    call = request.plan(FAMILY).steps[-1].call
    assert (call.kept_frames, call.kept_audio) == (None, None)


@pytest.mark.parametrize("pipeline", ["retake", "audio_to_video"])
def test_an_extension_keeps_the_given_audio_and_goes_on_with_its_own(pipeline):
    source = clip(33)
    if pipeline == "retake":
        request = retake(source, from_seconds=0.5, to_seconds=1, keep_sound=True)
    else:
        request = parse_request(
            {"prompt": "a", "sound": {"sound": InputAudio(source.data, 33 / 16)}, "width": 64, "height": 64}, family=FAMILY
        )
    video = finished(extend_request(request, prompt="a cube", num_frames=16, family=FAMILY).plan(FAMILY))
    assert pitches(video.data, 0.2, 0.7, 1.9, 2.5) == [KEPT, KEPT, KEPT, MADE]


def test_the_parts_of_a_stream_keep_the_same():
    plan = with_stream_parts(retake(clip(57), from_seconds=2.6, to_seconds=3).plan(FAMILY))
    data = b"".join(finished(plan, step.call).added for step in plan.steps if isinstance(step.call, EncodePart))
    with av.open(io.BytesIO(data)) as file:
        levels = [frame.to_ndarray(format="rgb24").mean() for frame in file.decode(video=0)]
    assert levels == pytest.approx([0 if 41 <= number < 49 else 40 + 3 * number for number in range(57)], abs=3)  # H.264 twice
    assert pitches(data, 1.0, 2.3, 2.8, 3.3) == [KEPT, KEPT, MADE, KEPT]


def test_the_video_of_another_server_is_muted_without_a_change_of_its_frames():
    whole, muted = (read_remote_video(clip(9).data, name="other", mute=mute) for mute in (False, True))
    with av.open(io.BytesIO(muted.data)) as file:
        assert not file.streams.audio
    assert read_remote_video(muted.data, name="other").frames_digest == whole.frames_digest
