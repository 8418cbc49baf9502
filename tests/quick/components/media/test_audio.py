"""Uploaded audio files are checked in the sandbox and read as stereo samples of the requested rate."""

import io
import wave
from fractions import Fraction
from pathlib import Path

import av
import numpy as np
import pytest

from aiprod_components.errors import InvalidMediaError
from aiprod_components.media.audio import check_audio, probe_audio, read_audio
from aiprod_components.media.footage import check_footage
from aiprod_components.media.readers import audio_probe
from aiprod_components.media.uploads import check_media
from aiprod_components.values import Footage, InputAudio
from tests.support.bodies import footage, picture
from tests.support.components.media.audio import AUDIO_FILES, audio_file, sweep, tone
from tests.support.components.media.clips import with_sound
from tests.support.parameters import slow_but

pytestmark = pytest.mark.usefixtures("no_sandbox")


def refusal(data: bytes) -> str:
    with pytest.raises(InvalidMediaError) as caught:
        check_audio(data, field="sound")
    assert caught.value.field == "sound" and caught.value.message.startswith("sound ")
    return caught.value.message


@pytest.mark.parametrize(("container", "codec", "slack"), AUDIO_FILES)
def test_every_accepted_container_gives_the_audio_back(container: str, codec: str, slack: float) -> None:
    wave = sweep()
    audio = check_audio(audio_file(wave, container=container, codec=codec), field="sound")
    assert probe_audio(audio) == pytest.approx(1.0, abs=max(slack, 1e-6))
    heard = read_audio(audio, sample_rate=48_000, start=0.0, seconds=1.0)
    likeness = np.fft.irfft(np.fft.rfft(heard[0]) * np.fft.rfft(wave[0]).conj())
    late = (int(likeness.argmax()) + 24_000) % 48_000 - 24_000
    assert abs(late) <= slack * 48_000
    same, was = np.roll(heard, -late, axis=1)[:, 8000:40_000], wave[:, 8000:40_000]
    assert np.corrcoef(same.ravel(), was.ravel())[0, 1] > 0.97 and same.std() == pytest.approx(was.std(), rel=0.1)


@pytest.mark.parametrize("rate", [8000, 16_000, 44_100, 96_000])
@pytest.mark.parametrize("channels", [1, 2, 6])
def test_any_rate_and_channel_count_becomes_stereo_at_the_requested_rate(rate: int, channels: int) -> None:
    audio = InputAudio(audio_file(tone(rate=rate, channels=channels, pitch=1000), rate=rate))
    heard = read_audio(audio, sample_rate=16_000, start=0.25, seconds=0.5)
    assert heard.shape == (2, 8000) and 0.1 < np.abs(heard).max() <= 1
    assert np.abs(np.fft.rfft(heard[0])).argmax() == 500
    if channels == 1:
        assert np.array_equal(heard[0], heard[1])
    if channels < 3:
        expected = tone(rate=16_000, channels=2, pitch=1000)[:, 4000:12_000]
        assert np.abs(heard[0] - expected[0]).max() < 0.03


def test_missing_audio_is_filled_with_silence() -> None:
    heard = read_audio(InputAudio(audio_file(tone(0.5))), sample_rate=16_000, start=0.0, seconds=1.0)
    assert heard.shape == (2, 16_000) and np.abs(heard[:, :7000]).max() > 0.5 and not heard[:, 8100:].any()


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"", "is empty; use a wav"),
        (b"just some text", "is not an audio file; use a wav"),
        (picture(), "is not an audio file"),
        (b"RIFF\x10\0\0\0WAVEfmt ", "damaged"),
        (b"#EXTM3U\nfile:///etc/passwd\n", "is not an audio file"),
        (footage(), "has no audio in it"),
        (audio_file(tone(601.0, rate=4000), rate=4000), "600 s long, got 601 s"),
        (audio_file(tone(0.01), codec="adpcm_ms"), "has no audio in AAC"),
    ],
    ids=["empty", "text", "png", "stub", "playlist", "silent film", "long", "odd codec"],
)
def test_a_file_that_is_no_valid_audio_is_refused_with_advice(data: bytes, reason: str) -> None:
    assert reason in refusal(data)


def test_a_truncated_audio_is_refused_or_shorter() -> None:
    data = audio_file(tone(2.0), container="mp4", codec="aac")
    with pytest.raises(InvalidMediaError, match="sound "):
        check_audio(data[: len(data) // 2], field="sound")
    half = audio_file(tone(2.0))
    assert probe_audio(check_audio(half[: len(half) // 2], field="sound")) == pytest.approx(1.0, abs=0.05)


def test_decoding_stops_at_the_limit_of_samples(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(audio_probe, "MAX_SAMPLES", 10_000)
    with pytest.raises(InvalidMediaError, match="at most 10000 samples"):
        list(audio_probe.decode_audio(audio_file(tone()), field="sound"))


@pytest.mark.parametrize("container", slow_but(["mp4", "mov", "mkv"], "mp4"))
def test_the_audio_of_a_video_is_measured_and_read(container: str, tmp_path: Path) -> None:
    film = check_footage(with_sound(tmp_path, container=container), field="reference_video")
    assert film.shape is not None and film.shape.sound_seconds == pytest.approx(0.125, abs=0.03)
    assert probe_audio(film) == film.shape.sound_seconds
    assert read_audio(film, sample_rate=16_000, start=0.0, seconds=0.125).shape == (2, 2000)
    silent = check_footage(footage(), field="reference_video")
    assert silent.shape is not None and silent.shape.sound_seconds == 0 == probe_audio(Footage(footage()))


def test_audios_are_checked_along_with_images_and_videos() -> None:
    data = audio_file(tone())
    media = check_media(images={"a": picture()}, footage={"b": footage()}, audio={"c": data})
    assert media.audio == {"c": InputAudio(data)} and media.audio["c"].seconds == pytest.approx(1.0)


def plain_wav(wave_form: np.ndarray, *, rate: int) -> bytes:
    """A wav without names for its channels, as many programs write it."""
    file = io.BytesIO()
    with wave.open(file, "wb") as out:
        out.setnchannels(len(wave_form))
        out.setsampwidth(2)
        out.setframerate(rate)
        out.writeframes((wave_form.T * 32_767).astype("<i2").tobytes())
    return file.getvalue()


@pytest.mark.parametrize("channels", [3, 7, 8])
def test_many_unnamed_channels_are_mixed_to_stereo(channels: int) -> None:
    audio = check_audio(plain_wav(tone(rate=16_000, channels=channels, pitch=1000), rate=16_000), field="sound")
    heard = read_audio(audio, sample_rate=16_000, start=0.25, seconds=0.5)
    assert heard.shape == (2, 8000) and np.abs(heard).max() > 0.1 and np.abs(np.fft.rfft(heard[0])).argmax() == 500


@pytest.mark.parametrize(
    ("seconds", "rate", "reason"),
    [(0.0002, 8000, "0.01 s long, got 0.00025 s"), (3.0, 1, "4000 samples a second, got 1")],
)
def test_an_inaudible_audio_is_refused_and_read_as_silence(seconds: float, rate: int, reason: str) -> None:
    data = plain_wav(np.full((2, max(round(seconds * rate), 2)), 0.5), rate=rate)
    assert reason in refusal(data)
    if rate > 1:
        assert not read_audio(InputAudio(data), sample_rate=16_000, start=0.0, seconds=0.1).any()


def test_audio_after_a_pause_starts_at_its_timestamp() -> None:
    """A tone of a second, a gap of half a second in the timestamps, and a tone again."""
    file, rate = io.BytesIO(), 48_000
    with av.open(file, "w", format="mp4") as out:
        stream = out.add_stream("aac", rate=rate, layout="stereo")
        size = 1024
        for number in range(2 * rate // size):
            moments = (np.arange(size) + number * size) / rate
            part = 0.5 * np.sin(2 * np.pi * 1000 * moments).astype(np.float32)
            frame = av.AudioFrame.from_ndarray(np.stack([part, part]), format="fltp", layout="stereo")
            frame.sample_rate, frame.time_base = rate, Fraction(1, rate)
            frame.pts = number * size + (rate // 2 if number * size >= rate else 0)
            out.mux(stream.encode(frame))
        out.mux(stream.encode(None))
    audio = check_audio(file.getvalue(), field="sound")
    assert probe_audio(audio) == pytest.approx(2.5, abs=0.05)
    loud = np.abs(read_audio(audio, sample_rate=16_000, start=0.0, seconds=2.6)[0]).reshape(-1, 800).max(axis=1)
    assert (loud[:20] > 0.4).all() and (loud[22:29] < 0.1).all() and (loud[32:49] > 0.4).all()
    late = read_audio(audio, sample_rate=16_000, start=1.1, seconds=0.3)
    assert np.abs(late).max() < 0.1
