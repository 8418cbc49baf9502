"""Write the clips that people have: some are fine, and each of the others has one thing that is unusual or wrong."""

import struct
from fractions import Fraction
from pathlib import Path
from typing import Any, cast

import av
import numpy as np
from av.audio.stream import AudioStream
from av.video.stream import VideoStream
from jaxtyping import Float, UInt8
from PIL import Image

RATE = 16
HDR = {"color_primaries": 9, "color_trc": 16, "colorspace": 9}  # BT.2020 and PQ


def moving(num_frames: int = 33, *, height: int = 64, width: int = 64, colour: int = 200) -> UInt8[np.ndarray, "T H W 3"]:
    """A bright square that moves right over a dark ground."""
    frames = np.full((num_frames, height, width, 3), (15, 25, 75), np.uint8)  # the navy of the miniature, whose VAE knows no other colours
    for number, frame in enumerate(frames):
        frame[height // 3 : height // 2, number : number + 12] = (colour, 80, 90)
    return frames


def tone(begin: float, end: float, *, pitch: float = 440.0) -> Float[np.ndarray, " N"]:
    """Silence, then a tone between these seconds, in 48,000 samples a second."""
    times = np.arange(round(end * 48_000)) / 48_000
    return 0.5 * np.sin(2 * np.pi * pitch * times) * (times >= begin)


def write(
    path: Path,
    frames: UInt8[np.ndarray, "T H W 3"],
    *,
    caption: str | None = "a square moves right",
    codec: str = "libx264",
    times: list[int] | None = None,
    turned: int = 0,
    tags: dict[str, int] | None = None,
    heard: bool = True,
    samples: Float[np.ndarray, " N"] | None = None,
    audio_codec: str = "aac",
    layout: str = "mono",
    options: dict[str, str] | None = None,
) -> Path:
    """Write a clip with its caption beside it. `times` are those of the frames in hundredths of a second.

    If `heard`, it has a sound track with these `samples` in each channel, or with a second of silence.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    with av.open(str(path), "w", options={"movflags": "+faststart"}) as file:
        stream = cast(VideoStream, file.add_stream(codec, rate=RATE, options=options))
        stream.height, stream.width, stream.pix_fmt = frames.shape[1], frames.shape[2], "yuv420p"
        coded: Any = stream.codec_context
        for tag, value in (tags or {}).items():
            setattr(coded, tag, value)
        if times is not None:
            coded.time_base = Fraction(1, 100)
        if turned:
            stream.set_display_rotation(turned, hflip=False)
        audio = cast(AudioStream, file.add_stream(audio_codec, rate=48_000, layout=layout)) if heard else None
        for number, pixels in enumerate(frames):
            frame = av.VideoFrame.from_ndarray(pixels, format="rgb24")
            if times is not None:
                frame.pts, frame.time_base = times[number], Fraction(1, 100)
            file.mux(stream.encode(frame))
        file.mux(stream.encode(None))
        if audio is not None:
            played = np.zeros(48_000) if samples is None else samples
            channels = np.tile(played.astype(np.float32), (audio.layout.nb_channels, 1))
            track = av.AudioFrame.from_ndarray(channels, format="fltp", layout=layout)
            track.sample_rate, track.pts, track.time_base = 48_000, 0, Fraction(1, 48_000)
            file.mux(audio.encode(track))
            file.mux(audio.encode(None))
    if caption is not None:
        path.with_suffix(".txt").write_text(caption, encoding="utf-8")
    return path


def _with_other_length(path: Path) -> None:
    """Make the header claim ten times the length."""
    data = bytearray(path.read_bytes())
    for box, at in ((b"mvhd", 20), (b"tkhd", 24), (b"mdhd", 20)):
        place = data.find(box)
        while place >= 0:
            claimed = struct.unpack_from(">I", data, place + at)[0]
            struct.pack_into(">I", data, place + at, 10 * claimed)
            place = data.find(box, place + 4)
    path.write_bytes(data)


def write_awkward(folder: Path) -> dict[str, tuple[str, str]]:
    """Write sixteen clips. Return for each file `used` or `out`, and a word of what must be said about it (empty: nothing)."""
    write(folder / "fine.mp4", moving())
    write(folder / "claims_much.mp4", moving(colour=190), heard=False)
    _with_other_length(folder / "claims_much.mp4")
    write(folder / "uneven.mp4", moving(colour=180), times=[19 * (n // 3) + 4 * (n % 3) for n in range(33)])
    write(folder / "turned.mp4", moving(colour=170), turned=90)
    write(folder / "cut_off.mp4", np.random.default_rng(0).integers(0, 255, (33, 64, 64, 3), np.uint8), heard=False)
    whole = (folder / "cut_off.mp4").read_bytes()
    (folder / "cut_off.mp4").write_bytes(whole[: len(whole) // 2])
    write(folder / "silent.mp4", moving(colour=160), heard=False)
    write(folder / "short.mp4", moving(4))
    (folder / "twice.mp4").write_bytes((folder / "fine.mp4").read_bytes())
    (folder / "twice.txt").write_text("a square moves right")
    write(folder / "wordless.mp4", moving(colour=150), caption=None)
    write(folder / "hdr.mp4", moving(colour=140), tags=HDR)
    write(folder / "old.mp4", moving(colour=130), codec="mpeg4")
    (folder / "no_film.mp4").write_text("<html>404</html>")
    (folder / "no_film.txt").write_text("a page that was not there")
    (folder / "empty.mp4").touch()
    write(folder / "two_scenes.mp4", np.concatenate([moving(17), 255 - moving(16)]))
    write(folder / "tiny.mp4", moving(height=16, width=16))
    Image.fromarray(moving(1, colour=120)[0]).save(folder / "still.png")
    (folder / "still.txt").write_text("a square")
    return {
        "fine.mp4": ("used", ""),
        "claims_much.mp4": ("used", "its header states 20.6"),
        "uneven.mp4": ("used", "uneven"),
        "turned.mp4": ("used", "upright"),
        "cut_off.mp4": ("out", "damaged"),
        "silent.mp4": ("used", ""),
        "short.mp4": ("out", "too short"),
        "twice.mp4": ("out", "same as fine.mp4"),
        "wordless.mp4": ("out", "no caption"),
        "hdr.mp4": ("used", "HDR"),
        "old.mp4": ("used", ""),
        "no_film.mp4": ("out", "not a video"),
        "empty.mp4": ("out", "empty"),
        "two_scenes.mp4": ("used", "cut at 1.06"),
        "tiny.mp4": ("out", "too small"),
        "still.png": ("used", ""),
    }
