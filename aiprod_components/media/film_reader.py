"""Read films from an open file, frame by frame. Runs in the sandbox, like `video_probe`.

Films are files that the user of a command named. They may be longer and larger than uploads, since memory does not grow with their length.
"""

import io
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from fractions import Fraction
from typing import Any

from av.audio.frame import AudioFrame
from av.container import InputContainer
from av.video.frame import VideoFrame
from av.video.stream import VideoStream
from PIL import Image

from aiprod_components.errors import InvalidMediaError
from aiprod_components.media.colour_tags import HDR_LIGHT
from aiprod_components.media.colours import as_shown
from aiprod_components.media.frame_picker import as_picture, pick_nearest, turn_upright
from aiprod_components.media.sandbox_child import Answer
from aiprod_components.media.sound_probe import PCM_CODECS, SOUND_CODECS, find_sound, timed_frames
from aiprod_components.media.video_probe import (
    DECODERS,
    READERS,
    check_whole,
    damaged,
    decoder_of,
    find_video,
    is_turned,
    open_container,
    reader_of,
    shown_size,
)

BUFFER = 1 << 20


def watch_film(descriptor: int, *, field: str, side: int) -> Iterator[Answer]:
    """Decode every frame once: first facts about the file, then for each frame its time and a small picture, then the end.

    The longer side of the pictures is `side`. Raises InvalidMediaError for a damaged or truncated file.
    """
    with _open_film(descriptor, field=field) as (container, stream):
        size, whole, end, last, decoder = (0, 0), 0, Fraction(0), Fraction(0), decoder_of(stream)
        for packet in container.demux():
            if packet.pts is not None:
                end = max(end, (packet.pts + (packet.duration or 0)) * packet.time_base)
            if packet.stream.index != stream.index:
                continue
            whole += packet.size > 0 and not packet.is_corrupt
            for frame in decoder.decode(packet):
                if frame.pts is None or frame.time_base is None:
                    continue
                if size == (0, 0):
                    facts = _facts_of(container, stream, frame, side=side)
                    size = facts["small"]
                    yield facts, b""
                last = (frame.pts + (frame.duration or 0)) * frame.time_base
                yield {"at": float(frame.pts * frame.time_base)}, _small(frame, size).tobytes()
        check_whole(container, stream, whole=whole, end=float(end), field=field)
        if size == (0, 0):
            raise damaged(field, "no frame of it can be decoded")
        yield {"end": float(last)}, b""


def pick_film_frames(
    descriptor: int, *, field: str, num_frames: int, period: Fraction, size: tuple[int, int]
) -> Iterator[tuple[Image.Image, int]]:
    """Do what `pick_frames` does with an upload."""
    with _open_film(descriptor, field=field) as (container, stream):
        decoder = decoder_of(stream)
        frames = (frame for packet in container.demux(stream) for frame in decoder.decode(packet) if frame.pts is not None)
        yield from pick_nearest(frames, stream, field=field, num_frames=num_frames, period=period, size=size)


def decode_film_sound(descriptor: int, *, field: str) -> Iterator[tuple[AudioFrame, float]]:
    """Do what `decode_sound` does with an upload."""
    with _open_film(descriptor, field=field, codecs=(*DECODERS, *SOUND_CODECS, *PCM_CODECS)) as (container, _):
        if (stream := find_sound(container)) is None:
            raise InvalidMediaError(f"{field} has no sound in AAC, MP3, Opus, Vorbis, FLAC, ALAC or PCM; save it with AAC", field=field)
        yield from timed_frames(container, stream, field=field)


@contextmanager
def _open_film(descriptor: int, *, field: str, codecs: Iterable[str] = DECODERS) -> Iterator[tuple[InputContainer, VideoStream]]:
    file = io.BufferedReader(io.FileIO(descriptor, closefd=False), BUFFER)
    if not (beginning := file.peek(16)[:16]):
        raise InvalidMediaError(f"{field} is empty", field=field)
    with open_container(file, field=field, reader=reader_of(beginning, field=field), readers=READERS, codecs=codecs) as container:
        yield container, find_video(container, field=field)


def _facts_of(container: InputContainer, stream: VideoStream, frame: VideoFrame, *, side: int) -> dict[str, Any]:
    """Return the size as it is shown, that of the small pictures, and what else is of interest."""
    width, height = shown_size(frame, stream)
    scale = side / max(width, height)
    return {
        "width": width,
        "height": height,
        "small": (max(round(width * scale), 1), max(round(height * scale), 1)),
        "is_turned": is_turned(frame),
        "is_hdr": int(frame.color_trc) in HDR_LIGHT,
        "has_sound": bool(container.streams.audio),
    }


def _small(frame: VideoFrame, size: tuple[int, int]) -> Image.Image:
    """Return the frame upright, in sRGB and in this size."""
    width, height = reversed(size) if is_turned(frame) else size
    return turn_upright(as_shown(as_picture(frame, size=(width, height)), frame), frame)
