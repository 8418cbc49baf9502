"""Open an uploaded video safely, check it against the limits for uploads, and measure its size, length and frame rate.

This runs in the sandbox (a child process without rights), so it imports neither torch nor NumPy.
The video is read from memory, and only with FFmpeg's demuxers for mp4 and Matroska. If the video refers to other
files or URLs, these are never opened.
"""

import io
import re
import struct
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from fractions import Fraction
from typing import Any, cast

import av
from av.buffer import Buffer
from av.codec import Codec, CodecContext
from av.container import InputContainer
from av.error import FFmpegError
from av.error import MemoryError as FFmpegMemoryError
from av.stream import Disposition
from av.subtitles.codeccontext import SubtitleCodecContext
from av.subtitles.stream import SubtitleStream
from av.video.codeccontext import VideoCodecContext
from av.video.frame import VideoFrame
from av.video.stream import VideoStream

from aiprod_components.errors import InvalidMediaError, UndecodableError
from aiprod_components.media.frame_rates import count_dropped_frames, measure_rate
from aiprod_components.media.readers.boxes import walk_boxes
from aiprod_components.media.readers.image_decoder import MAX_PIXELS, MAX_SIDE
from aiprod_components.values import FootageShape, exact_rate

# PyAV imports these only when it first meets subtitles. In the sandbox that is too late, since no file can be opened
# there. So they are imported now, and listed here so that the imports do not count as unused.
PRELOADED_CLASSES = (SubtitleCodecContext, SubtitleStream)

ACCEPTED_VIDEO = "an mp4, mov or webm"  # the accepted formats, as error messages list them
# The accepted codecs: FFmpeg's name, and the name that messages show.
CODECS = {"h264": "H.264", "hevc": "H.265", "vp8": "VP8", "vp9": "VP9", "av1": "AV1"}
DECODERS = (*CODECS, "libdav1d")  # libdav1d decodes AV1
ALPHA_DECODERS = {"vp8": "libvpx", "vp9": "libvpx-vp9"}  # decoders for transparent videos: FFmpeg's built-in ones ignore alpha
# The limits on uploads. They are high enough that any video that a served model has made can be uploaded again.
MAX_BYTES = 500_000_000  # a minute at 66 Mbit a second
MAX_SECONDS = 600  # no generated video is longer, even at 1 frame per second
MAX_RATE = 240  # frames per second
MAX_FRAMES = 60 * MAX_RATE  # a minute at the highest frame rate; a longer video needs a lower rate
MAX_DECODED_PIXELS = 60 * 120 * 4096 * 2304  # pixels in all frames: a minute of 4K at 120 frames a second
MAX_PACKETS = 4 * MAX_FRAMES  # of all streams together
MAX_STREAMS = 50  # cameras write ten at most
# An mp4's index lists the pieces of each stream. Uncompressed audio has an entry for every sample: this is a minute at 48 kHz.
MAX_INDEX_ENTRIES = 60 * 48_000
END_SLACK_SECONDS = 0.5  # seconds by which a Matroska header may overstate the length
# The timeout of one read by FFmpeg. A read normally takes milliseconds; this is a last resort for files that no other limit catches.
IO_SECONDS = 10
# Titles are often not in UTF-8. PyAV 18 fails on them without this argument, which later versions neither need nor take.
LENIENT_METADATA_OPTIONS: dict[str, Any] = {"metadata_errors": "replace"} if av.__version__.startswith("18.") else {}

# An mp4 or mov consists of "boxes", each of which starts with its size (4 bytes) and its type.
# A Matroska file (webm) starts with a magic number.
MP4_START = re.compile(rb".{4}(?:ftyp|moov|mdat|free|skip|wide)", re.DOTALL)
MATROSKA_START = b"\x1aE\xdf\xa3"
DEMUXERS = ("mov", "matroska")  # names of FFmpeg's demuxers
# Matches the mp4 boxes that state how many entries the index has. The group `all` captures the number for the whole
# file, and `run` the number for one fragment. `hidden` matches a compressed header, in which the number cannot be seen.
INDEX_ENTRY_COUNTS = re.compile(rb"st(?:sz|z2).{8}(?P<all>.{4})|trun.{4}(?P<run>.{4})|(?P<hidden>cmvd)", re.DOTALL)


def measure_video(data: bytes, *, field: str) -> FootageShape:
    """Return a video's size, length and frame rate.

    The times come from reading every packet, because headers can be wrong. The size and the orientation come from
    decoding the first frame.

    Raises InvalidMediaError naming the field and the way out, or MemoryError at the sandbox's limit.
    """
    frame: VideoFrame | None = None
    shown: list[tuple[int, int]] = []  # start and duration of each frame, in units of the stream's time base
    intact_packets = 0  # of the video stream
    end = Fraction(0)  # the second at which the longest track ends
    with open_video(data, field=field) as (container, stream):
        for packet in limit_packets(container.demux(), field=field):
            if packet.pts is not None:
                end = max(end, (packet.pts + (packet.duration or 0)) * packet.time_base)
            if packet.stream_index == stream.index:
                intact_packets += packet.size > 0 and not packet.is_corrupt
                if packet.pts is not None and not packet.is_discard:
                    shown.append((packet.pts, packet.duration or 0))
                frame = frame or next(iter(stream.decode(packet)), None)
        check_not_truncated(container, stream, intact_packets=intact_packets, end=float(end), field=field)
        if frame is None or not shown:
            raise damaged_file_error(field, "no frame of it can be decoded")
        return _shape_of(stream, frame, sorted(shown), field=field)


def limit_packets[T](packets: Iterator[T], *, field: str) -> Iterator[T]:
    """Yield packets. Raises InvalidMediaError when there are too many."""
    for read, packet in enumerate(packets):
        if read == MAX_PACKETS:
            raise InvalidMediaError.about(field, f"must have at most {MAX_PACKETS} packets in all", hint="save it again")
        yield packet


def check_not_truncated(container: InputContainer, stream: VideoStream, *, intact_packets: int, end: float, field: str) -> None:
    """Raise InvalidMediaError for a truncated file: an mp4's index lists all packets, a Matroska header states the end of the last one."""
    if container.format.name.startswith("mov"):
        if intact_packets < len(stream.index_entries):
            raise damaged_file_error(field, f"only {intact_packets} of its {len(stream.index_entries)} frames are whole")
    elif container.duration and end < container.duration / av.time_base - END_SLACK_SECONDS:
        raise damaged_file_error(field, f"it ends after {end:.2f} of its {container.duration / av.time_base:.2f} s")


def _shape_of(stream: VideoStream, frame: VideoFrame, shown: list[tuple[int, int]], *, field: str) -> FootageShape:
    """Return the shape by the packets' own times (earliest first). Raises InvalidMediaError beyond the limits."""
    first, _ = shown[0]
    last, duration = shown[-1]
    unit = stream.time_base or Fraction(1)
    stated = float(stream.average_rate or 0)
    gap = (last - first) / (len(shown) - 1) if last > first else 1 / (stated or 1) / unit
    seconds = float((last - first + (duration or gap)) * unit)
    _check_length(seconds, count=len(shown), field=field)
    _check_size(frame.width, frame.height, count=len(shown), field=field)
    times = [float(start * unit) for start, _ in shown]
    rate = measure_rate(times, stated=stated, tick=float(unit)) or exact_rate(stated)
    if not 0 < rate <= MAX_RATE:
        rate = Fraction(len(shown) / seconds)
    frames = round((last - first) * unit * rate) + max(round(duration * unit * rate), 1)
    return FootageShape(
        *shown_size(frame, stream), float(frames / rate), float(rate), crowded_frames=count_dropped_frames(times, float(rate))
    )


def shown_size(frame: VideoFrame, stream: VideoStream) -> tuple[int, int]:
    """Return width and height as players show a frame: upright and with square pixels."""
    width, height = round(frame.width * (stream.sample_aspect_ratio or 1)), frame.height
    return (height, width) if is_rotated_sideways(frame) else (width, height)


def is_rotated_sideways(frame: VideoFrame) -> bool:
    """Return whether players show the frame on its side."""
    (a, b), _ = display_matrix(frame)
    return abs(b) > abs(a)


def display_matrix(frame: VideoFrame) -> tuple[tuple[int, int], tuple[int, int]]:
    """Return the display matrix [[a, b], [c, d]], which maps x, y to ax + cy, bx + dy."""
    side = cast(Mapping[str, Buffer], frame.side_data).get("DISPLAYMATRIX")
    a, b, _, c, d, *_ = (1, 0, 0, 0, 1) if side is None else struct.unpack("=9i", bytes(side))
    return (a, b), (c, d)


@contextmanager
def open_video(data: bytes, *, field: str) -> Iterator[tuple[InputContainer, VideoStream]]:
    """Open a video file and its first video stream, with all limits applied. Whatever FFmpeg fails on is refused."""
    check_bytes(data, field=field, accepted=ACCEPTED_VIDEO)
    check_index(data, field=field)
    with open_container(io.BytesIO(data), field=field, reader=reader_of(data, field=field), readers=DEMUXERS, codecs=DECODERS) as container:
        stream = find_video(container, field=field)
        _check_announced(container, stream, field=field)
        yield container, stream


@contextmanager
def open_container(
    file: io.BufferedIOBase, *, field: str, reader: str | None, readers: Iterable[str], codecs: Iterable[str]
) -> Iterator[InputContainer]:
    """Open a container with the demuxer `reader` (None: FFmpeg's guess), allowing only these demuxers and codecs inside it.

    Whatever FFmpeg fails on is refused.
    """
    # FFmpeg checks max_pixels itself, before it allocates: a stream may announce a small image and contain a large one.
    limits = {
        "max_pixels": str(MAX_PIXELS),
        "max_streams": str(MAX_STREAMS),
        "codec_whitelist": ",".join(codecs),
        "format_whitelist": ",".join(readers),
        "protocol_whitelist": "none",
    }
    try:
        with av.open(
            file, "r", format=reader, options=limits, timeout=IO_SECONDS, io_open=_open_nothing, **LENIENT_METADATA_OPTIONS
        ) as container:
            yield container
    except FFmpegMemoryError as error:  # FFmpeg reports too many streams in the same way
        raise damaged_file_error(field, f"it needs more memory than is allowed, or has more than {MAX_STREAMS} tracks") from error
    except (FFmpegError, ArithmeticError, ValueError, OSError) as error:
        raise damaged_file_error(field, getattr(error, "strerror", None) or str(error)) from error


def reader_of(beginning: bytes, *, field: str) -> str:
    """Return the name of the demuxer by the first bytes. FFmpeg's own guess would try playlists, scripts and 300 other formats."""
    if MP4_START.match(beginning):
        return DEMUXERS[0]
    if beginning.startswith(MATROSKA_START):
        return DEMUXERS[1]
    raise InvalidMediaError.about(field, "is not a video", hint=f"use {ACCEPTED_VIDEO}")


def check_bytes(data: bytes, *, field: str, accepted: str) -> None:
    """Raise InvalidMediaError for an empty or too large file."""
    if not data:
        raise InvalidMediaError.about(field, "is empty", hint=f"use {accepted}")
    if len(data) > MAX_BYTES:
        raise InvalidMediaError.about(field, f"must be at most {MAX_BYTES} bytes, got {len(data)}", hint="compress it more or cut it")


def check_index(data: bytes, *, field: str) -> None:
    """Refuse an mp4 whose index claims millions of entries: FFmpeg would allocate gigabytes for them when it opens the file."""
    if not MP4_START.match(data):
        return
    found = [match for part in _headers(data) for match in INDEX_ENTRY_COUNTS.finditer(part)]
    entries = sum(int.from_bytes(match["all"] or match["run"] or b"") for match in found)
    if entries > MAX_INDEX_ENTRIES or any(match["hidden"] for match in found):
        claim = f"{entries} entries" if entries > MAX_INDEX_ENTRIES else "a compressed one"
        error = f"must have an index of at most {MAX_INDEX_ENTRIES} entries, got {claim}"
        raise InvalidMediaError.about(field, error, hint="save it again, with compressed audio such as AAC")


def _headers(data: bytes) -> Iterator[bytes]:
    """Yield the parts of an mp4 outside its media data, which can contain any bytes. What follows too many boxes counts as headers."""
    at = 0
    for kind, _, end in walk_boxes(io.BytesIO(data), 0, len(data)):
        if kind != b"mdat":
            yield data[at:end]
        at = end
    yield data[at:]


def _open_nothing(url: str, flags: int, options: dict[str, str]) -> None:
    """Passed to FFmpeg as the function that opens the files a container refers to."""
    raise PermissionError(f"it refers to {url!r}, and must contain everything itself")


def find_video(container: InputContainer, *, field: str, codecs: Mapping[str, str] = CODECS) -> VideoStream:
    """Return the first video stream that is no cover image, ready to be decoded. Raises InvalidMediaError for other codecs."""
    streams = [stream for stream in container.streams.video if not stream.disposition & Disposition.attached_pic]
    if not streams:
        raise InvalidMediaError.about(field, "has no video stream", hint=f"use {ACCEPTED_VIDEO} with frames in it")
    stream = streams[0]
    codec: Codec | None = getattr(stream.codec_context, "codec", None)  # missing when FFmpeg does not know the codec
    name = codec.canonical_name if codec else "something unknown"
    if name not in codecs:
        raise InvalidMediaError.about(field, f"must be coded in one of {', '.join(codecs.values())}, got {name}")
    stream.codec_context.options = {"max_pixels": str(MAX_PIXELS)}
    stream.codec_context.thread_count = 1  # the sandbox allows no other threads
    return stream


def decoder_of(stream: VideoStream) -> VideoCodecContext:
    """Return the decoder for a stream's packets, one that reads transparency where there is any."""
    name = ALPHA_DECODERS.get(stream.codec_context.codec.canonical_name) if stream.metadata.get("alpha_mode") == "1" else None
    if name is None:
        return stream.codec_context
    decoder = cast(VideoCodecContext, CodecContext.create(name, "r"))
    decoder.options = stream.codec_context.options
    decoder.thread_count = stream.codec_context.thread_count
    return decoder


def _check_announced(container: InputContainer, stream: VideoStream, *, field: str) -> None:
    """Raise InvalidMediaError when the headers announce more than the limits allow."""
    seconds = stream.duration * stream.time_base if stream.duration and stream.time_base else (container.duration or 0) / av.time_base
    _check_length(float(seconds), count=stream.frames, field=field)
    _check_size(stream.codec_context.width, stream.codec_context.height, count=stream.frames, field=field)


def _check_length(seconds: float, *, count: int, field: str) -> None:
    if seconds > MAX_SECONDS:
        raise InvalidMediaError.about(field, f"must be at most {MAX_SECONDS} s long, got {seconds:.0f} s", hint="cut it")
    if count > MAX_FRAMES or (seconds > 0 and round(count / seconds, 6) > MAX_RATE):
        limits = f"at most {MAX_FRAMES} frames and {MAX_RATE} a second"
        raise InvalidMediaError.about(field, f"must have {limits}, got {count} in {seconds:.3f} s", hint="lower its rate")


def _check_size(width: int, height: int, *, count: int, field: str) -> None:
    if max(width, height) > MAX_SIDE or width * height > MAX_PIXELS:
        raise too_large(field, f"{width}x{height}")
    if width * height * count > MAX_DECODED_PIXELS:
        raise too_large(field, f"{count} frames of {width}x{height}")


def too_large(field: str, size: str) -> InvalidMediaError:
    limits = f"at most {MAX_SIDE} pixels a side, {MAX_PIXELS} in a frame and {MAX_DECODED_PIXELS} in all frames"
    return InvalidMediaError.about(field, f"must have {limits}, got {size}", hint="make it smaller or shorter")


def damaged_file_error(field: str, what: str) -> UndecodableError:
    return UndecodableError.about(field, f"is damaged or truncated ({what})", hint="save it again")
