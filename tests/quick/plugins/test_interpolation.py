"""The plugin `interpolation`: its frames on known motion and on real film, and its requests through a server."""

import io

import av
import numpy as np
import pytest

from aiprod import InvalidRequestError, VideoGenerator, VideoSettings
from testbed.instruments.interpolation import interpolate, minterpolate, psnr_of_new_frames, read_clip
from tests.support.whole_server import SHORT, whole_server


@pytest.fixture(scope="module")
def picture():
    return read_clip("bigbuckbunny", first=40, count=1, width=320, height=180)[0]


def panned(picture, columns):
    return np.stack([picture[40:136, column : column + 128] for column in columns])


@pytest.mark.parametrize(("to_rate", "pixels_a_frame"), [(24, 4), (32, 3), (48, 2)])
def test_new_frames_of_a_pan_lie_where_the_camera_was_at_their_time(picture, to_rate, pixels_a_frame):
    made = interpolate(panned(picture, range(0, 25, 6)), rate=16, to_rate=to_rate)
    truth = panned(picture, range(0, 25, pixels_a_frame))
    assert made.shape == truth.shape
    assert np.abs(made.astype(int) - truth).mean(axis=(1, 2, 3)).max() < 1


@pytest.mark.parametrize(("to_rate", "count", "given_every", "made_every"), [(16, 17, 1, 1), (24, 25, 2, 3), (30, 31, 8, 15)])
def test_a_given_frame_on_a_tick_of_the_new_rate_stays_as_it_is(picture, to_rate, count, given_every, made_every):
    given = panned(picture, range(17))
    made = interpolate(given, rate=16, to_rate=to_rate)
    assert len(made) == count
    assert np.array_equal(made[::made_every], given[::given_every])


@pytest.mark.parametrize("before_cut", [1, 3, 5])
def test_nothing_is_blended_across_a_cut(before_cut):
    given = read_clip("bikes", first=30 - before_cut, count=6, width=160, height=68)  # its second shot begins with frame 30
    made = interpolate(given)
    is_held = [np.array_equal(new, earlier) for new, earlier in zip(made[1::2], given, strict=False)]
    assert is_held == [index == before_cut - 1 for index in range(5)]


def test_real_film_is_rebuilt_better_than_by_ffmpeg():
    truth = read_clip("bikes", first=2, count=11, width=320, height=136)
    assert psnr_of_new_frames(interpolate(truth[::2]), truth) > psnr_of_new_frames(minterpolate(truth[::2]), truth) + 2


def test_the_audio_stays_in_step():
    def audio(**more):
        video = generator.generate("a red ball bounces", VideoSettings(size="64x64", num_frames=17, fps=16, seed=1, more=more))
        with av.open(io.BytesIO(video.data)) as file:
            second = file.streams.audio[0].codec_context.sample_rate
            return np.concatenate([frame.to_ndarray()[0] for frame in file.decode(audio=0)])[:second]

    with VideoGenerator("miniature", plugins=["interpolation"], device="cpu") as generator:
        assert np.corrcoef(audio(output_fps=30), audio())[0, 1] > 0.99


def test_a_model_without_the_plugin_names_it():
    with VideoGenerator("miniature", device="cpu") as generator, pytest.raises(InvalidRequestError, match="interpolation"):
        generator.generate("a red ball", VideoSettings(more={"output_fps": 30}))


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with whole_server(tmp_path_factory.mktemp("server"), families=[{"name": "miniature", "plugins": ["interpolation"]}]) as made:
        yield made


@pytest.mark.parametrize(
    ("fields", "rate", "count"),
    [
        ({"output_fps": 24}, 24, 7),
        ({"frame_multiplier": 3}, 48, 13),
        ({"enable_frame_interpolation": True}, 32, 9),
        ({"enable_frame_interpolation": True, "frame_interpolation_exp": 2}, 64, 17),
        ({"enable_frame_interpolation": False, "frame_interpolation_exp": 2}, 16, 5),
    ],
)
def test_our_fields_and_sglangs_set_the_files_rate(server, fields, rate, count):
    video = server.make(SHORT | {"fps": 16} | fields)
    with av.open(io.BytesIO(server.http.get(f"/v1/videos/{video['id']}/content").content)) as file:
        assert (file.streams.video[0].average_rate, file.streams.video[0].frames) == (rate, count)


@pytest.mark.parametrize(
    ("fields", "param", "way_out"),
    [
        ({"output_fps": 8}, "output_fps", "must give 16 to 240"),
        ({"frame_multiplier": 16}, "frame_multiplier", "must give 16 to 240"),
        ({"output_fps": 24, "frame_multiplier": 2}, "output_fps", "leave one out"),
        ({"output_fps": 24, "num_frames": 1}, "output_fps", "leave it out"),
        ({"enable_frame_interpolation": True, "frame_interpolation_exp": 9}, "frame_interpolation_exp", "1 to 4"),
        ({"enable_frame_interpolation": True, "frame_interpolation_model_path": "/etc"}, "frame_interpolation_model_path", "operator"),
        ({"enable_upscaling": True}, "enable_upscaling", "--plugin upscaling"),
    ],
)
def test_a_bad_request_names_its_field_and_the_way_out(server, fields, param, way_out):
    error = server.http.post("/v1/videos", json=SHORT | {"fps": 16} | fields).json()["error"]
    assert error["param"] == param
    assert way_out in error["message"]
