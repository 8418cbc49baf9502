"""Uploaded videos are measured by their packets, and refused when they are damaged, too large or no videos."""

import random
import struct
from fractions import Fraction
from pathlib import Path

import numpy as np
import pytest
from PIL import Image

from aiprod_components.errors import InvalidMediaError
from aiprod_components.media.readers import frame_picker, video_probe
from aiprod_components.media.readers.video_probe import measure_video
from tests.support.components.media.audio import audio_file, tone
from tests.support.components.media.clips import CODECS, as_file, corner, encoded, gray, written
from tests.support.wording import mentions

FIELD = "reference_video"


def refusal(data: bytes, *, field: str = "input_video") -> str:
    with pytest.raises(InvalidMediaError) as caught:
        measure_video(data, field=field)
    assert caught.value.field == field and caught.value.message.startswith(f"{field} ")
    return caught.value.message


def test_a_title_in_another_encoding_is_accepted(tmp_path: Path):
    data = encoded(corner(), tmp_path, metadata={"title": "Cafe"}).replace(b"Cafe", b"Caf\xe9")
    assert b"Caf\xe9" in data
    measure_video(data, field=FIELD)


PLAYLIST = b"#EXTM3U\n#EXT-X-TARGETDURATION:10\n#EXTINF:10,\nfile:///etc/passwd\n#EXT-X-ENDLIST\n"


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"", "is empty; use an mp4"),
        (b"just some text", "is not a video; use an mp4"),
        (as_file(Image.new("RGB", (8, 8))), "is not a video"),
        (PLAYLIST, "is not a video"),
        (b"ffconcat version 1.0\nfile /etc/passwd\n", "is not a video"),
        (b"\0\0\0\x18ftypisom" + PLAYLIST, "damaged|no video stream"),
        (b"\0\0\0\x18ftypisom", "damaged|no video stream"),
        (b"\x1aE\xdf\xa3" + PLAYLIST, "damaged"),
    ],
    ids=["empty", "text", "png", "playlist", "script", "playlist behind mp4", "mp4 of nothing", "playlist behind webm"],
)
def test_a_file_that_is_no_video_is_refused_with_advice(data: bytes, reason: str):
    assert any(part in refusal(data) for part in reason.split("|"))


def test_a_file_of_too_many_bytes_is_refused():
    assert mentions(refusal(bytes(video_probe.MAX_BYTES + 1)), "500000000 bytes ... 500000001")


def test_random_bytes_are_refused():
    source = random.Random(0)
    starts = (b"", b"\0\0\0\x20ftypisom", b"\0\0\0\x08free", b"\0\0\x10\0moov", b"\x1aE\xdf\xa3")
    for trial in range(100):
        message = refusal(starts[trial % len(starts)] + source.randbytes(source.randint(1, 3000)))
        assert "not a video" in message or "damaged" in message or "no video stream" in message


@pytest.mark.parametrize("options", [{}, {"movflags": "+faststart"}], ids=["index at the end", "index in front"])
def test_a_truncated_mp4_is_refused(options: dict[str, str], tmp_path: Path):
    noise = np.random.default_rng(0).integers(0, 256, (12, 48, 64, 3), np.uint8)
    data = encoded(noise, tmp_path, options=options)
    measure_video(data, field=FIELD)
    for share in (0.001, 0.01, 0.1, 0.3, 0.5, 0.9, 0.98):
        message = refusal(data[: int(len(data) * share)])
        assert "damaged" in message or "no video stream" in message or "not a video" in message


def test_a_webm_cut_in_half_is_refused(tmp_path: Path):
    data = encoded(gray([40] * 48), tmp_path, container="webm")
    assert "of its 2.00 s" in refusal(data[: len(data) // 2])


def test_a_corrupted_file_gives_frames_or_a_refusal(tmp_path: Path):
    """No exception but InvalidMediaError may leave the readers."""
    source = random.Random(1)
    data = encoded(np.random.default_rng(0).integers(0, 256, (12, 48, 64, 3), np.uint8), tmp_path)
    refused = 0
    for _ in range(60):
        harmed = bytearray(data)
        for _ in range(20):  # half of them in the index, which is at the end
            harmed[source.randrange(source.choice([0, len(data) * 9 // 10]), len(data))] = source.randrange(256)
        try:
            measure_video(bytes(harmed), field=FIELD)
            shown = frame_picker.pick_frames(bytes(harmed), field=FIELD, num_frames=4, period=Fraction(1, 24), size=(64, 48))
            assert sum(times for _, times in shown) == 4
        except InvalidMediaError:
            refused += 1
    assert refused > 0


def test_an_mp4_without_video_stream_is_refused():
    assert "has no video stream" in refusal(audio_file(tone(), container="mp4", codec="aac"))


def test_a_video_of_three_hours_is_refused_before_a_packet_is_read(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    data = encoded(gray([40] * 11), tmp_path, rate=Fraction(1, 1000))
    monkeypatch.delattr(video_probe, "limit_packets")
    assert mentions(refusal(data), "600 s ... got 11000 s")


def test_the_length_of_the_packets_counts_not_that_of_the_header(tmp_path: Path):
    data = encoded(gray([40] * 11), tmp_path, container="webm", rate=Fraction(1, 100))
    duration = data.index(b"\x44\x89\x88") + 3  # EBML: Duration, eight bytes
    assert mentions(refusal(data[:duration] + struct.pack(">d", 1000.0) + data[duration + 8 :]), "600 s ... got 1100 s")


@pytest.mark.parametrize("tag", [b"stsz", b"trun"])
def test_an_index_with_too_many_entries_is_refused_before_it_is_built(tag: bytes, tmp_path: Path):
    fragments = {"movflags": "frag_keyframe+empty_moov"} if tag == b"trun" else {}
    data = encoded(corner(), tmp_path, options=fragments)
    if tag == b"stsz":
        data = written(written(data, tag, at=8, value=1), tag, at=12, value=50_000_000)
    else:
        data = written(data, tag, at=8, value=50_000_000)
    assert mentions(refusal(data), "index ... 2880000 ... got 50000000")


def test_media_data_that_look_like_an_index_are_ignored(tmp_path: Path):
    harmless = b"\0\0\0\x20mdat" + b"stsz" + b"\xff" * 20
    measure_video(encoded(corner(), tmp_path) + harmless, field=FIELD)


def test_an_unsupported_codec_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setitem(CODECS, "mov", "mpeg4")
    assert mentions(refusal(encoded(corner(), tmp_path, container="mov")), "H.264 ... got mpeg4")
    assert "got something unknown" in refusal(encoded(corner(), tmp_path).replace(b"avc1", b"xyz1"))


def test_a_frame_beyond_the_limits_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    wide = encoded(gray([40], height=16, width=8200), tmp_path)
    assert "at most 8192 pixels a side" in refusal(wide) and "got 8200x16; make it smaller" in refusal(wide)
    data = encoded(corner(), tmp_path)
    monkeypatch.setattr(video_probe, "MAX_PIXELS", 64 * 48 - 1)
    assert "3071 in a frame" in refusal(data) and "got 64x48" in refusal(data)
    monkeypatch.undo()
    monkeypatch.setattr(video_probe, "MAX_DECODED_PIXELS", 2 * 64 * 48)
    assert "got 3 frames of 64x48" in refusal(data)


def test_a_frame_rate_above_the_limit_is_refused(tmp_path: Path):
    message = refusal(encoded(corner(20), tmp_path, rate=Fraction(1000)))
    assert mentions(message, "240 a second ... 20 in 0.020 s")


def test_decoding_stops_at_the_pixel_limit_whatever_the_header_says(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    with video_probe.open_video(encoded(corner(10), tmp_path), field=FIELD) as (container, stream):
        monkeypatch.setattr(frame_picker, "MAX_DECODED_PIXELS", 5 * 64 * 48)
        decoded = frame_picker.decode_frames(container, stream, field=FIELD)
        with pytest.raises(InvalidMediaError, match="pixels in all frames"):
            assert [next(decoded) for _ in range(5)] and next(decoded)


def test_a_file_with_too_many_packets_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(video_probe, "MAX_PACKETS", 5)
    assert "at most 5 packets in all" in refusal(encoded(corner(10), tmp_path))
