"""The frames and the audio of films, made in one process. Given shots have plain colours and tones, so that each can be told."""

import io

import av
import numpy as np
import pytest
import torch

from aiprod import Shot, VideoGenerator, VideoSettings
from aiprod_components.media.decode import decode_video
from aiprod_components.media.output.encode import encode_audio, encode_chunks
from aiprod_components.tensors import Waveform
from aiprod_components.watermarks import DETECTION_THRESHOLD, PUBLIC_KEY, detect

RATE = 48_000
SMALL = {"pipeline": "ti2vid_one_stage", "size": "64x64", "num_frames": 9, "num_inference_steps": 4, "seed": 3}
RED, BLUE = "a big red ball moves right on a navy background", "a big blue square on a white background"


@pytest.fixture(scope="module")
def generator():
    with VideoGenerator("miniature", device="cpu") as made:
        yield made


def tone(hertz, seconds, volume=0.3):
    return Waveform(volume * torch.sin(2 * torch.pi * hertz * torch.arange(round(RATE * seconds)) / RATE).expand(1, 2, -1), RATE)


def grey(level, *, count=16, rate=16, side=32, hertz=None):
    frames = torch.full((1, count, side, side, 3), level, dtype=torch.uint8)
    return encode_chunks([frames], frame_rate=rate, audio=hertz and tone(hertz, count / rate))


def film(generator, *shots, **settings):
    return generator.generate("", VideoSettings(shots=shots, **settings))


def levels(video):
    return decode_video(video.data).float().mean(dim=(1, 2, 3)).tolist()


def volume_of(video, hertz, start, end):
    with av.open(io.BytesIO(video.data)) as file:
        samples = np.concatenate([frame.to_ndarray()[0] for frame in file.decode(audio=0)])[round(RATE * start) : round(RATE * end)]
    return 2 * abs(np.mean(samples * np.exp(2j * np.pi * hertz * np.arange(len(samples)) / RATE)))


def test_a_cut_shows_all_frames_of_both_shots(generator):
    made = film(generator, Shot(video=grey(40, count=3)), Shot(video=grey(200, count=2)))
    assert levels(made) == pytest.approx([40, 40, 40, 200, 200], abs=3)


def test_a_cross_fade_overlaps_the_shots_evenly(generator):
    made = film(generator, Shot(video=grey(40, count=5)), Shot(video=grey(200, count=5), fade_seconds=3 / 16))
    assert levels(made) == pytest.approx([40, 40, 80, 120, 160, 200, 200], abs=3)


def test_a_shot_of_another_size_and_rate_keeps_its_length(generator):
    made = film(generator, Shot(video=grey(40, count=4)), Shot(video=grey(200, count=15, rate=30, side=48)))
    assert decode_video(made.data).shape == (12, 32, 32, 3)
    assert made.warnings == ("shots.1: it has 30 frames per second and the film 16, so frames are repeated or left out",)


def test_seconds_take_the_beginning_of_a_given_video(generator):
    assert len(levels(film(generator, Shot(settings=VideoSettings(seconds=0.25), video=grey(40))))) == 4


def test_each_shots_audio_is_heard_in_its_time_and_the_music_throughout(generator):
    shots = Shot(video=grey(40, hertz=400)), Shot(video=grey(90)), Shot(video=grey(200, hertz=800), fade_seconds=0.25)
    made = film(generator, *shots, sound=encode_audio(tone(2000, 2.75), container="wav"), more={"sound_volume": 0.5})
    heard = [[volume_of(made, hertz, start, start + 0.5) for hertz in (400, 800, 2000)] for start in (0.4, 1.1, 2.1)]
    assert np.array(heard) == pytest.approx(np.array([[0.3, 0, 0.15], [0, 0, 0.15], [0, 0.3, 0.15]]), abs=0.02)


def test_mute_leaves_only_the_music_except_where_a_shot_says_otherwise(generator):
    shots = Shot(video=grey(40, hertz=400)), Shot(video=grey(200, hertz=800), mute=False)
    made = film(generator, *shots, sound=encode_audio(tone(2000, 2), container="wav"), more={"mute": True})
    assert [volume_of(made, 400, 0.2, 0.7), volume_of(made, 800, 1.2, 1.7)] == pytest.approx([0, 0.3], abs=0.02)


def test_a_loud_mix_is_turned_down_and_not_clipped(generator):
    made = film(
        generator, Shot(video=grey(40, hertz=400)), sound=encode_audio(tone(1000, 1, 0.9), container="wav"), more={"sound_volume": 2}
    )
    assert volume_of(made, 1000, 0.2, 0.7) == pytest.approx(6 * volume_of(made, 400, 0.2, 0.7), rel=0.05)
    assert volume_of(made, 3000, 0.2, 0.7) < 0.005  # clipping would add this overtone


def test_generated_shots_are_the_videos_of_their_requests(generator):
    alone = torch.cat([decode_video(generator.generate(prompt, VideoSettings(**SMALL)).data) for prompt in (RED, BLUE)])
    joined = decode_video(film(generator, Shot(RED), Shot(BLUE), **SMALL).data)
    assert (joined.float() - alone).abs().mean() < 2  # both are encoded once, but with different frame types


def test_a_shot_continues_from_the_last_frame_and_does_not_repeat_it(generator):
    frames = decode_video(film(generator, Shot(RED), Shot(BLUE, continues=True), **SMALL).data).float()
    assert len(frames) == 17
    assert (frames[9] - frames[8]).abs().mean() < 15  # white differs from navy by 200


def test_a_film_has_its_models_watermark_in_given_shots_too():
    with VideoGenerator("miniature", device="cpu", watermark="invisible") as marking:
        made = film(marking, Shot(video=grey(120, side=128)))
    assert detect(decode_video(made.data), key=PUBLIC_KEY) > DETECTION_THRESHOLD
