"""Decode a local video file (a "film") frame by frame, from an open file descriptor. This code runs in the sandbox.

A film is a file that the user names on the command line. It may be longer and larger than an upload, since the memory
for decoding does not grow with the film's length. The parameter `field` is what error messages call the file.
"""

import io
import struct
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from fractions import Fraction
from typing import Any

import av
from av.audio.frame import AudioFrame
from av.container import InputContainer
from av.video.frame import VideoFrame
from av.video.stream import VideoStream
from PIL import Image

from aiprod_components.errors import InvalidMediaError, UndecodableError
from aiprod_components.media.readers.audio_probe import CODEC_NAMES, find_audio, timed_frames
from aiprod_components.media.readers.boxes import find_boxes
from aiprod_components.media.readers.colour_tags import HDR_LIGHT
from aiprod_components.media.readers.colours import apply_colour_tags
from aiprod_components.media.readers.film_formats import FILM_AUDIO_CODECS, FILM_CODECS, FILM_DECODERS, FILM_DEMUXERS
from aiprod_components.media.readers.frame_picker import ResizeFrame, as_image, fit_frame, pick_nearest, turn_upright
from aiprod_components.media.readers.video_probe import (
    END_SLACK_SECONDS,
    MATROSKA_START,
    MP4_START,
    check_not_truncated,
    damaged_file_error,
    decoder_of,
    find_video,
    is_rotated_sideways,
    open_container,
    reader_of,
    shown_size,
)
from aiprod_components.media.sandbox.image_tasks import SandboxMessage

BUFFER_BYTES = 1 << 20  # bytes of the read buffer
SEEK_MARGIN_SECONDS = 2  # seek this many seconds too early, since frames right after a keyframe may depend on frames before it
# An mp4's movie header (the box `mvhd`) states the file's duration. The header's first byte is its version.
# Each version maps to a pair:
# - A struct that skips the header's first 12 or 20 bytes, and reads the ticks per second and the duration in ticks.
# - The duration that means "unknown".
MOVIE_HEADERS = {b"\0": (struct.Struct(">12xII"), 2**32 - 1), b"\1": (struct.Struct(">20xIQ"), 2**64 - 1)}


def scan_video_file(descriptor: int, *, field: str, thumbnail_side: int) -> Iterator[SandboxMessage]:
    """Decode every frame once, and yield pairs of a dict and bytes.

    1. The first pair has the file's properties.
    2. Each frame gives a pair with its time and its thumbnail. A thumbnail's longer side has `thumbnail_side` pixels.
    3. The last pair has the time at which the video ends. If the file's header states a wrong duration, that duration
       is under "misstated".

    Raises InvalidMediaError for a damaged or truncated file.
    """
    with open_film(descriptor, field=field) as (container, stream):
        thumbnail_size = (0, 0)  # known once the first frame is decoded
        intact_packets = 0  # of the video stream
        tracks_end = Fraction(0)  # the second at which the longest track ends
        video_end = Fraction(0)  # the second at which the last frame ends
        decoder = decoder_of(stream)
        played_end = Fraction(0)  # like `tracks_end`, but without the packets that the file tells players to skip (an edit list)
        for packet in container.demux():
            if packet.pts is not None:
                packet_end = (packet.pts + (packet.duration or 0)) * packet.time_base
                tracks_end = max(tracks_end, packet_end)
                if not packet.is_discard:
                    played_end = max(played_end, packet_end)
            if packet.stream_index != stream.index:
                continue
            intact_packets += packet.size > 0 and not packet.is_corrupt  # adds 1 or 0
            for frame in decoder.decode(packet):
                if frame.pts is None or not frame.time_base:
                    continue
                if thumbnail_size == (0, 0):
                    properties = _properties_of(container, stream, frame, thumbnail_side=thumbnail_side)
                    thumbnail_size = properties["small"]  # the thumbnails' (width, height)
                    yield properties, b""
                video_end = (frame.pts + (frame.duration or 0)) * frame.time_base
                yield {"at": float(frame.pts * frame.time_base)}, _thumbnail(frame, thumbnail_size).tobytes()
        check_not_truncated(container, stream, intact_packets=intact_packets, end=float(tracks_end), field=field)
        if thumbnail_size == (0, 0):
            raise damaged_file_error(field, "no frame of it can be decoded")
        stated = _stated_seconds(container, descriptor)
        is_misstated = stated and abs(stated - played_end) > END_SLACK_SECONDS
        yield {"end": float(video_end), "misstated": stated if is_misstated else None}, b""


def pick_film_frames(
    descriptor: int, *, field: str, num_frames: int, period: Fraction, size: tuple[int, int], start: int = 0, fit: ResizeFrame = fit_frame
) -> Iterator[tuple[Image.Image, int]]:
    """Pick and resize a film's frames, as `pick_frames` does for an upload."""
    with open_film(descriptor, field=field) as (container, stream):
        frames = _frames_from(container, stream, seconds=start * period)
        yield from pick_nearest(frames, stream, field=field, num_frames=num_frames, period=period, size=size, start=start, fit=fit)


def _frames_from(container: InputContainer, stream: VideoStream, *, seconds: Fraction) -> Iterator[VideoFrame]:
    """Yield the first frame, from which times count, and all from so many seconds on. Those between are skipped where an index allows."""
    decoder = decoder_of(stream)

    def decode() -> Iterator[VideoFrame]:
        return (frame for packet in container.demux(stream) for frame in decoder.decode(packet) if frame.pts is not None)

    frames = decode()
    if (first := next(frames, None)) is None:
        return
    yield first
    if seconds > 2 * SEEK_MARGIN_SECONDS and container.format.name.startswith(("mov", "matroska")):
        assert first.pts is not None and stream.time_base
        container.seek(first.pts + int((seconds - SEEK_MARGIN_SECONDS) / stream.time_base), stream=stream)
        decoder.flush_buffers()
        frames = (frame for frame in decode() if (frame.pts or 0) > (first.pts or 0))
    yield from frames


def decode_film_audio(descriptor: int, *, field: str) -> Iterator[tuple[AudioFrame, float]]:
    """Decode a film's audio, as `decode_audio` does for an upload."""
    with open_film(descriptor, field=field, with_audio=True) as (container, _):
        if (stream := find_audio(container, codecs=FILM_AUDIO_CODECS)) is None:
            raise InvalidMediaError.about(field, f"has no audio in {CODEC_NAMES}", hint="save it with AAC")
        yield from timed_frames(container, stream, field=field)


@contextmanager
def open_film(descriptor: int, *, field: str, with_audio: bool = False) -> Iterator[tuple[InputContainer, VideoStream]]:
    """Open a film by its content, with its first video stream. Whatever FFmpeg fails on is refused."""
    file = io.BufferedReader(io.FileIO(descriptor, closefd=False), BUFFER_BYTES)
    if not (beginning := file.peek(16)[:16]):
        raise InvalidMediaError.about(field, "is empty")
    is_usual = MP4_START.match(beginning) or beginning.startswith(MATROSKA_START)
    reader = reader_of(beginning, field=field) if is_usual else None
    codecs = (*FILM_DECODERS, *(FILM_AUDIO_CODECS if with_audio else ()))
    with ExitStack() as opened:
        try:
            container = opened.enter_context(open_container(file, field=field, reader=reader, readers=FILM_DEMUXERS, codecs=codecs))
        except InvalidMediaError as error:
            if is_usual:
                raise
            way_out = "if it is one, convert it, as by `ffmpeg -i FILE -crf 14 film.mp4`"
            raise UndecodableError.about(field, "is not a video in a format that is read", hint=way_out) from error
        yield container, find_video(container, field=field, codecs=FILM_CODECS)


def _stated_seconds(container: InputContainer, descriptor: int) -> float:
    """Return the length that the header states for all tracks together, or 0 where it states none. Moves the position in the file."""
    if container.format.name.startswith("matroska"):
        return (container.duration or 0) / av.time_base
    if not container.format.name.startswith("mov"):  # FFmpeg guesses it
        return 0.0
    # FFmpeg reports the length of an mp4's index, whatever the header says.
    file = io.FileIO(descriptor, closefd=False)
    movie = find_boxes(file, 0, file.seek(0, io.SEEK_END)).get(b"moov")
    parts = {} if movie is None else find_boxes(file, *movie)
    if b"mvhd" not in parts or b"mvex" in parts:  # the header of a fragmented file counts its first fragment at most
        return 0.0
    file.seek(parts[b"mvhd"][0])
    header = file.read(32)
    if len(header) < 32 or header[:1] not in MOVIE_HEADERS:
        return 0.0
    layout, unknown = MOVIE_HEADERS[header[:1]]
    rate, ticks = layout.unpack_from(header)
    return ticks / rate if rate and ticks != unknown else 0.0


def _properties_of(container: InputContainer, stream: VideoStream, frame: VideoFrame, *, thumbnail_side: int) -> dict[str, Any]:
    """Return the size as it is shown, that of the small images, and what else is of interest."""
    width, height = shown_size(frame, stream)
    scale = thumbnail_side / max(width, height)
    return {
        "width": width,
        "height": height,
        "small": (max(round(width * scale), 1), max(round(height * scale), 1)),
        "is_turned": is_rotated_sideways(frame),
        "is_hdr": int(frame.color_trc) in HDR_LIGHT,
        "is_interlaced": bool(frame.interlaced_frame),
        "has_sound": bool(container.streams.audio),
    }


def _thumbnail(frame: VideoFrame, size: tuple[int, int]) -> Image.Image:
    """Return the frame upright, in sRGB and in this size."""
    width, height = reversed(size) if is_rotated_sideways(frame) else size
    return turn_upright(apply_colour_tags(as_image(frame, size=(width, height)), frame), frame)
