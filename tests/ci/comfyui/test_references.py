"""Each kind of ComfyUI's VIDEO becomes a file in which the server sees the right frames."""

import io
import os
import sys
from fractions import Fraction
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest
import torch

from aiprod_components.media.audio import probe_audio, read_audio
from aiprod_components.media.footage import read_footage
from aiprod_components.media.readers import video_probe
from aiprod_components.media.readers.colour_tags import BT2020, HLG
from aiprod_components.values import Footage, FootageShape
from tests.support.comfyui.clips import CLIPS, COUNT, RATE, TRIMMED, TRIMS, Clip, assert_shows
from tests.support.comfyui.loaded import PACK, load
from tests.support.parameters import slow_but

CLIP = CLIPS["h264.mp4"]


@pytest.fixture
def pack(monkeypatch: pytest.MonkeyPatch) -> Any:
    load(monkeypatch)
    return sys.modules[f"{PACK}.references"]


def from_file(pack: Any, file: str | io.BytesIO, **edits: Any) -> bytes:
    return pack.as_upload(pack.InputImpl.VideoFromFile(file, **edits))[1]


def from_images(pack: Any, frames: np.ndarray, rate: float = RATE, *, audio: Any = None, **options: Any) -> bytes:
    components = SimpleNamespace(images=torch.from_numpy(frames) / 255, frame_rate=Fraction(rate), audio=audio)
    return pack.as_upload(pack.InputImpl.VideoFromComponents(components), **options)[1]


@pytest.mark.parametrize("name", slow_but(CLIPS, "h264.mp4", "raw.h264", "odd.webm", "turned.mp4", "full-range.mkv", "variable-rate.mkv"))
def test_a_loaded_file_arrives_as_players_show_it(name: str, pack: Any, tmp_path: Path) -> None:
    assert_shows(from_file(pack, CLIPS[name].write(tmp_path / name)), CLIPS[name].shown())


@pytest.mark.parametrize("name", ["h264.mp4", "b-frames.mkv", "av1.mkv"])
def test_a_file_that_the_server_takes_is_sent_unchanged(name: str, pack: Any, tmp_path: Path) -> None:
    data = Path(path := CLIPS[name].write(tmp_path / name)).read_bytes()
    assert from_file(pack, path) == from_file(pack, io.BytesIO(data)) == data


@pytest.mark.skipif(sys.platform != "linux", reason="asks Linux for the scheduling policy")
def test_writing_av1_leaves_later_tests_their_priority(tmp_path: Path) -> None:
    CLIPS["av1.mkv"].write(tmp_path / "a.mkv")
    assert os.sched_getscheduler(0) != os.SCHED_FIFO


@pytest.mark.parametrize("name", slow_but(TRIMMED, "b-frames.mkv"))
def test_a_trimmed_file_arrives_trimmed(name: str, pack: Any, tmp_path: Path) -> None:
    path = CLIPS[name].write(tmp_path / name)
    for (start, duration), left in TRIMS.items():
        assert_shows(from_file(pack, path, start_time=start, duration=duration), CLIPS[name].shown()[left])


def test_an_edit_that_the_node_does_not_know_is_left_to_comfyui(pack: Any, tmp_path: Path) -> None:
    assert_shows(from_file(pack, CLIP.write(tmp_path / "a.mp4"), crop=(48, 0, 48, 64)), CLIP.shown()[:, :, 48:])


def test_hdr_has_the_same_colours_when_it_is_encoded(pack: Any, tmp_path: Path) -> None:
    tags = {"colorspace": BT2020, "color_primaries": BT2020, "color_trc": HLG}
    path = Clip("libx264", "yuv420p10le", tags=tags).write(tmp_path / "a.mp4")
    (whole,) = read_footage(Footage(Path(path).read_bytes()), num_frames=COUNT, height=64, width=96, frame_rate=float(RATE))
    assert_shows(from_file(pack, path, duration=0.4), whole[:10])


@pytest.mark.parametrize(("size", "count", "rate"), [((97, 65), COUNT, 29.97), ((96, 720), COUNT, 16), ((96, 64), 1, 24)])
def test_images_arrive_in_their_size_and_rate(size: tuple[int, int], count: int, rate: float, pack: Any) -> None:
    frames = Clip("", size=size).drawn()[:count]
    assert_shows(from_images(pack, frames, rate), frames, rate)


def test_what_is_transparent_arrives_white(pack: Any) -> None:
    assert_shows(from_images(pack, np.zeros((2, 64, 64, 4), np.uint8)), np.full((2, 64, 64, 3), 255))


def test_a_video_beyond_a_minute_is_refused_unless_it_may_be_cut(pack: Any) -> None:
    with pytest.raises(ValueError, match="longer than 60 s"):
        from_images(pack, CLIP.drawn(), 0.25)
    assert_shows(from_images(pack, CLIP.drawn(), 0.25, may_cut=True), CLIP.drawn()[:15], 0.25)
    minute = from_images(pack, CLIP.drawn()[:15], 0.25, audio={"waveform": torch.zeros(1, 1, 70 * 8000), "sample_rate": 8000})
    assert probe_audio(Footage(minute)) == pytest.approx(60, abs=0.03)


def loud_span(data: bytes) -> tuple[float, float]:
    (loud,) = np.nonzero(np.abs(read_audio(Footage(data), sample_rate=8000, start=0, seconds=1)[0]) > 0.15)
    return loud[0] / 8000, loud[-1] / 8000


@pytest.mark.parametrize("channels", [1, 2, 6])
def test_the_audio_of_images_and_of_a_trimmed_file_arrives_in_time(channels: int, pack: Any) -> None:
    times = torch.arange(44_100) / 44_100
    tone = 0.5 * torch.sin(2 * torch.pi * 440 * times) * ((times > 0.4) & (times < 0.6))
    whole = from_images(pack, CLIP.drawn(), audio={"waveform": tone.expand(1, channels, -1), "sample_rate": 44_100})
    assert loud_span(whole) == pytest.approx((0.4, 0.6), abs=0.01)
    assert loud_span(from_file(pack, io.BytesIO(whole), start_time=0.2, duration=0.6)) == pytest.approx((0.2, 0.4), abs=0.01)


@pytest.mark.parametrize("name", ["b-frames.ts", "mpeg2.mpg", "mjpeg.avi", "ffv1.mkv"])
def test_an_encoded_file_has_audio_if_its_source_has(name: str, pack: Any, tmp_path: Path) -> None:
    data = from_file(pack, CLIPS[name].write(tmp_path / name))
    assert_shows(data, CLIPS[name].shown())
    assert probe_audio(Footage(data)) == pytest.approx(COUNT / RATE if CLIPS[name].sound else 0, abs=0.03)


def test_the_same_video_gives_the_same_bytes_so_that_its_job_is_found_again(pack: Any) -> None:
    noise = np.random.default_rng(0).integers(256, size=(COUNT, 131, 97, 3), dtype=np.uint8)
    assert len({from_images(pack, noise) for _ in range(4)}) == 1


def test_a_large_video_is_compressed_until_it_fits(pack: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    noise = np.random.default_rng(0).integers(256, size=(COUNT, 64, 64, 3), dtype=np.uint8)
    best = from_images(pack, noise)
    monkeypatch.setattr(pack, "MAX_BYTES", len(best) // 2)
    smaller = from_file(pack, io.BytesIO(best))
    assert len(smaller) <= len(best) // 2 and video_probe.measure_video(smaller, field="") == FootageShape(64, 64, COUNT / RATE, RATE)
    monkeypatch.setattr(pack, "MAX_BYTES", 100)
    with pytest.raises(ValueError, match="does not fit in 100 bytes"):
        from_images(pack, noise)


def test_a_trim_that_leaves_nothing_is_refused(pack: Any, tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="the reference has no frames"):
        from_file(pack, CLIP.write(tmp_path / "a.mp4"), start_time=5)


def test_the_cancel_button_stops_the_encoding(pack: Any) -> None:
    sys.modules["comfy.model_management"].pressed.set()
    with pytest.raises(pack.InterruptProcessingException):
        from_images(pack, CLIP.drawn())


def test_the_pack_knows_the_servers_limits(pack: Any) -> None:
    assert set(video_probe.CODECS) == pack.CODECS
    assert pack.MAX_BYTES <= video_probe.MAX_BYTES and pack.MAX_SECONDS <= video_probe.MAX_SECONDS
    assert tuple(name.partition(",")[0] for name in pack.MEDIA_TYPES) == video_probe.DEMUXERS
