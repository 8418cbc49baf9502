"""An edit keeps the frames, the rate and the audio of its clip, or is refused for what it would lose."""

import io

import av
import numpy as np
import pytest
import torch
from PIL import Image

from aiprod_components.architectures.diffusers.family import describe_model
from aiprod_components.architectures.diffusers.kinds import KINDS
from aiprod_components.calls import DecodeVideo
from aiprod_components.errors import InvalidRequestError
from aiprod_components.media.output.encoders import Encoder
from aiprod_components.media.output.options import Encoding
from aiprod_components.stages.video_file import make_video
from aiprod_components.values import Footage, VideoShape
from deployments.service.parsing.body import Body
from deployments.service.parsing.request_reader import RequestReader
from testbed.servers.api import FAMILY
from tests.support.bodies import image_url, video_url
from tests.support.components.media.clips import as_file, encoded, gray
from tests.support.components.media.fixtures import no_sandbox as no_sandbox

pytestmark = pytest.mark.usefixtures("no_sandbox")

VACE = describe_model("vace", next(kind for kind in KINDS if kind.title == "Wan VACE"))
READER = RequestReader({"miniature": FAMILY.without_audio(), "vace": VACE})
RETAKE = {"from_seconds": 0.1, "to_seconds": 0.2}
MASKED = {"model": "vace", "size": "64x64", "mask": image_url(as_file(Image.linear_gradient("L").point(lambda level: 255 * (level > 99))))}


def clip(frames=17, *, rate=16, sounds=(), layout="mono", format="matroska"):
    """Return a file with a tone in each of these codecs. Its left half is white."""
    pixels = np.zeros((64, 64, 3), np.uint8)
    pixels[:, :32] = 255
    with av.open(file := io.BytesIO(), "w", format=format) as container:
        stream = container.add_stream("libx264", rate=rate, options={"preset": "ultrafast"})
        stream.width, stream.height = 64, 64
        tracks = [container.add_stream(codec, rate=48_000, layout=layout, options={"b": "192000"}) for codec in sounds]
        for _ in range(frames):
            container.mux(stream.encode(av.VideoFrame.from_ndarray(pixels, format="rgb24")))
        container.mux(stream.encode(None))
        for track in tracks:
            samples = 0.5 * np.sin(2 * np.pi * 440 / 48_000 * np.arange(48_000 * frames // rate, dtype=np.float32))
            tone = av.AudioFrame.from_ndarray(np.tile(samples, (track.channels, 1)), format="fltp", layout=layout)
            tone.sample_rate, tone.pts = 48_000, 0
            container.mux([*track.encode(tone), *track.encode(None)])
    return file.getvalue()


def planned(data, *, is_edit=False, **fields):
    return READER.read(Body({"prompt": "a red ball", "reference_video": video_url(data), **fields}, is_json=True, is_edit=is_edit))


def losses(found):
    return " ".join(warning for warning in found.warnings if warning.startswith(("reference_video", "mask")))


@pytest.mark.parametrize("fields", [RETAKE, MASKED, {"is_edit": True}], ids=["retake", "a mask", "the route for edits"])
@pytest.mark.parametrize(("frames", "made", "loss"), [(25, 25, ""), (24, 25, ""), (23, 25, "its last frame is held")])
def test_an_edit_has_the_rate_and_the_frames_of_its_clip(fields, frames, made, loss):
    found = planned(clip(frames, rate=24), **fields)
    assert (found.request.num_frames, found.request.frame_rate) == (made, 24)
    assert loss in losses(found) if loss else not losses(found)


def test_a_video_that_follows_a_clip_says_that_it_has_another_rate():
    assert "24 frames a second become 16" in losses(planned(clip(25, rate=24), model="vace"))
    assert "a second" not in losses(planned(clip(25, rate=24), model="vace", fps=16))


def test_frames_that_come_too_soon_for_the_rate_of_their_clip_get_a_warning(tmp_path):
    times = sorted([*range(0, 1640, 40), 410])
    found = planned(encoded(gray([40] * 42, height=64), tmp_path, times=times), **RETAKE)
    assert found.request.frame_rate == 25 and "1 of them" in losses(found)


def assert_needs_allowing(loss, data, **fields):
    with pytest.raises(InvalidRequestError, match="allow_partial"):
        planned(data, **fields)
    assert loss in losses(planned(data, **fields, allow_partial=True))


@pytest.mark.parametrize(
    ("mask", "loss"), [({"frames": 9}, "mask_video is too short"), ({"frames": 33}, "only the first"), ({"rate": 12}, "drift apart")]
)
def test_a_mask_that_does_not_last_as_its_clip_is_refused(mask, loss):
    assert_needs_allowing(loss, clip(17), model="vace", size="64x64", mask_video=video_url(clip(**mask)))


def test_a_mask_that_selects_nothing_is_refused():
    assert_needs_allowing("selects nothing", clip(), **MASKED | {"mask": image_url(as_file(Image.new("L", (64, 64))))})


@pytest.mark.parametrize("fields", [MASKED, {"model": "vace"}], ids=["a mask", "following"])
def test_vace_follows_a_long_clip_to_its_end(fields):
    assert planned(clip(249), **fields).request.num_frames == 249
    assert not losses(planned(clip(249), **fields, seconds=1))


@pytest.mark.parametrize("fields", [RETAKE, {}], ids=["retake", "a control"])
def test_a_clip_is_used_whole_unless_a_length_says_otherwise(fields):
    assert planned(clip(49), **fields).request.num_frames == 49
    assert_needs_allowing("only the first", too_long := clip(250), **fields)
    assert not losses(planned(too_long, **fields, seconds=1))


def test_an_edit_says_when_it_has_another_size_than_its_clip():
    fields = {"model": "vace", "mask": MASKED["mask"]}
    assert any(warning.startswith("size: the clip's 64x64 becomes") for warning in planned(clip(), **fields).warnings)
    with pytest.raises(InvalidRequestError, match="set size"):
        planned(clip(), **fields, strict=True)


def test_to_show_what_is_masked_needs_a_mask():
    with pytest.raises(InvalidRequestError, match="show_masked needs a mask"):
        planned(clip(), model="vace", show_masked=True)


@pytest.mark.parametrize("fields", [RETAKE, MASKED, MASKED | {"draft": True}, {}], ids=["retake", "VACE", "a draft", "a control"])
def test_a_model_without_audio_passes_that_of_the_clip_on(fields):
    found = planned(data := clip(sounds=["ac3"]), **fields)
    assert found.plan.steps[-1].call.sound == Footage(data) and not losses(found)


@pytest.mark.parametrize(("codec", "layout"), [("ac3", "5.1(side)"), ("eac3", "stereo"), ("mp2", "mono")])
def test_the_finished_video_has_the_tone_of_the_clip(codec, layout):
    call = DecodeVideo((), VideoShape(8, 16, 16, 16.0), sound=Footage(clip(sounds=[codec], layout=layout)))
    video = make_video(iter([torch.zeros(1, 8, 16, 16, 3, dtype=torch.uint8)]), call, watermark=None, encoder=Encoder(Encoding()))
    with av.open(io.BytesIO(video.data)) as file:
        heard = np.concatenate([frame.to_ndarray()[0] for frame in file.decode(audio=0)])[:24_000]
    assert np.abs(np.fft.rfft(heard)).argmax() == 440 / 2 and 0.3 < heard.std() < 0.72  # a sine has 0.71 at full scale


@pytest.mark.parametrize(
    ("sound", "fields", "loss"),
    [
        ({"sounds": ["wavpack"]}, RETAKE, "cannot be decoded"),
        ({"sounds": ["wavpack"]}, MASKED, "cannot be decoded"),
        ({"sounds": ["ac3", "mp2"]}, RETAKE, "2 audio tracks"),
        ({"sounds": ["wavpack"]}, {"is_edit": True}, "cannot be decoded"),
    ],
)
def test_audio_that_would_be_lost_is_refused_unless_the_video_is_muted(sound, fields, loss):
    assert_needs_allowing(loss, clip(**sound), **fields)
    assert not losses(planned(clip(**sound), **fields, mute=True))


def test_the_spatial_copy_of_a_phones_audio_is_no_second_track():
    data = clip(sounds=["aac", "pcm_s16le"], format="mov").replace(b"sowt", b"apac")
    assert not losses(planned(data, **RETAKE))
    assert RequestReader({"miniature": FAMILY}).read(Body({"prompt": "a ball"}, files={"sound": data}, is_json=False))


def test_surround_audio_is_mixed_down_with_a_warning():
    assert "6 channels" in losses(planned(clip(sounds=["ac3"], layout="5.1(side)"), **MASKED))


def test_a_control_gets_new_audio_on_request():
    assert planned(clip(sounds=["ac3"]), keep_sound=False).plan.steps[-1].call.sound is None


@pytest.mark.parametrize(("field", "media"), [("reference_images", [MASKED["mask"]] * 6), ("reference_videos", [{"file": "a"}])])
def test_vace_keeps_its_own_limits_of_references(field, media):
    with pytest.raises(InvalidRequestError) as refused:
        READER.read(Body({"prompt": "a ball", "model": "vace", field: media}, is_json=True))
    assert refused.value.field == field
    assert READER.schemas["vace", "native"]["properties"]["reference_images"]["anyOf"][0]["maxItems"] == 5
