"""Decode a long local video (an "archive") in one pass, so that it can be split into clips.

The reader yields deinterlaced BT.709 frames, audio, and notices of where the file is damaged. Timestamps count from
the start of the file, and never decrease. This code runs in the sandbox, the child process that decodes untrusted files.
"""

from collections import deque
from collections.abc import Iterator
from fractions import Fraction
from itertools import starmap
from typing import Any, NamedTuple, cast

from av.audio.frame import AudioFrame
from av.container import InputContainer
from av.error import BlockingIOError as NeedsInput
from av.error import EOFError as Drained
from av.error import FFmpegError
from av.filter import Graph
from av.packet import Packet
from av.video.frame import VideoFrame
from av.video.reformatter import ColorRange, Colorspace, VideoReformatter
from av.video.stream import VideoStream

from aiprod_components.errors import InvalidMediaError
from aiprod_components.media.readers.audio_probe import check_frame, find_audio
from aiprod_components.media.readers.colour_tags import profile_of
from aiprod_components.media.readers.colours import ACCURATE_SCALING, apply_colour_tags, matrix_of
from aiprod_components.media.readers.film_formats import FILM_AUDIO_CODECS
from aiprod_components.media.readers.film_reader import open_film
from aiprod_components.media.readers.frame_picker import as_image
from aiprod_components.media.readers.video_probe import check_not_truncated, damaged_file_error, decoder_of, display_matrix
from aiprod_components.media.sandbox.image_tasks import SandboxMessage

JUMP_SECONDS = 0.5  # seconds; timestamps that jump back by more than this mark where two recordings were joined
DEFAULT_FRAME_RATE = 25  # frames a second, assumed if the file states no rate


class TimedFrame(NamedTuple):
    """A decoded video frame, and its timestamp in seconds."""

    frame: VideoFrame
    timestamp: float


class TimedAudio(NamedTuple):
    """A decoded audio frame, and its timestamp in seconds."""

    frame: AudioFrame
    timestamp: float


class DamageReport(NamedTuple):
    """Says that a track is damaged at this point of the file. Video damage lasts until the next keyframe."""

    track: str  # "video" or "sound"
    reason: str


def decode_long_video(descriptor: int, *, field: str, max_short_side: int) -> Iterator[SandboxMessage | TimedAudio]:
    """Yield the properties of the video in the open file `descriptor`, then its frames, audio and damage, then an end marker.

    A `SandboxMessage` goes to the parent process: a JSON header and raw bytes, which are empty except for a frame.
    Everything comes in file order. Frames are shrunk to a shorter side of at most `max_short_side` pixels, and are not rotated.
    `field` names the file in errors. Raises InvalidMediaError if no frame can be decoded.
    """
    with open_film(descriptor, field=field, with_audio=True) as (container, stream):
        converter: _Converter | None = None
        for event in _deinterlaced(_decode(container, stream, field=field)):
            if isinstance(event, TimedAudio):
                yield event
            elif isinstance(event, DamageReport):
                yield {"trouble": event.track, "reason": event.reason}, b""
            else:
                if converter is None:
                    converter = _Converter(event.frame, stream, max_short_side=max_short_side)
                    tick = float(stream.time_base or 0)
                    rate = float(stream.average_rate or 0)
                    yield {"size": converter.size, "matrix": display_matrix(event.frame), "tick": tick, "stated_rate": rate}, b""
                planes = converter.convert(event.frame).planes
                yield {"shown": event.timestamp, "strides": [plane.line_size for plane in planes]}, b"".join(map(memoryview, planes))
        if converter is None:
            raise damaged_file_error(field, "no frame of it can be decoded")
        yield {"end": True}, b""


class _Clock[F: (VideoFrame, AudioFrame)]:
    """Assigns increasing times in seconds to a track's frames, whose timestamps may be missing (AVI), restart, or be damaged.

    Each frame is held back until the next one arrives, because only the next timestamp tells a wrong one from a real pause.
    """

    def __init__(self, start: float) -> None:
        self._offset = -start
        self._last: float | None = None
        self._held: tuple[F, float | None, float] | None = None

    def push(self, frame: F, pts: int | None, *, period: float) -> Iterator[tuple[F, float]]:
        stamp = None if pts is None or not frame.time_base else float(pts * frame.time_base)
        yield from self.release(coming=stamp)
        self._held = (frame, stamp, period)

    def release(self, *, coming: float | None = None) -> Iterator[tuple[F, float]]:
        if self._held is not None:
            frame, stamp, period = self._held
            self._held = None
            self._last = self._time_of(stamp, coming, period)
            yield frame, self._last

    def _time_of(self, stamp: float | None, coming: float | None, period: float) -> float:
        if self._last is None:
            return 0.0 if stamp is None else stamp + self._offset
        following = self._last + period
        if stamp is None:
            return following
        at = stamp + self._offset
        if abs(at - following) > JUMP_SECONDS and coming is not None and abs(coming + self._offset - following) < abs(coming - stamp):
            return following
        if at < self._last - JUMP_SECONDS:
            self._offset += following - at
        return at if at > self._last else following


def _decode(container: InputContainer, stream: VideoStream, *, field: str) -> Iterator[TimedFrame | TimedAudio | DamageReport]:
    start = float((stream.start_time or 0) * (stream.time_base or 0))
    video = _Video(stream, start=start)
    audio = find_audio(container, codecs=FILM_AUDIO_CODECS)
    audio_clock = _Clock[AudioFrame](start)
    if audio is None and container.streams.audio:
        yield DamageReport("sound", "its codec is not read")
    intact_packets = 0
    end = Fraction(0)
    is_whole = True
    try:
        for packet in _packets(container, field=field):
            if packet.pts is not None:
                end = max(end, (packet.pts + (packet.duration or 0)) * packet.time_base)
            if packet.stream_index == stream.index:
                intact_packets += packet.size > 0 and not packet.is_corrupt
                yield from video.decode(packet)
            elif audio is not None and packet.stream_index == audio.index:
                try:
                    for frame in audio.decode(packet):
                        check_frame(frame, field=field)
                        yield from starmap(TimedAudio, audio_clock.push(frame, frame.pts, period=frame.samples / frame.sample_rate))
                except FFmpegError, InvalidMediaError:
                    yield DamageReport("sound", "some of it cannot be decoded")
        check_not_truncated(container, stream, intact_packets=intact_packets, end=float(end), field=field)
    except FFmpegError, InvalidMediaError:
        is_whole = False
    yield from starmap(TimedAudio, audio_clock.release())
    yield from video.release()
    if not is_whole:
        yield DamageReport("video", "the file is cut off or unreadable")


def _packets(container: InputContainer, *, field: str) -> Iterator["Packet[Any]"]:
    try:
        yield from container.demux()
    except IndexError as error:
        raise damaged_file_error(field, "a track begins midway") from error


class _Video:
    """Decodes a track, and leaves out the frames from a damaged one up to the next keyframe, which are predicted from it."""

    def __init__(self, stream: VideoStream, *, start: float) -> None:
        self._decoder = decoder_of(stream)
        self._clock = _Clock[VideoFrame](start)
        self._period = 1 / float(stream.average_rate or stream.guessed_rate or DEFAULT_FRAME_RATE)
        self._is_damaged = False
        self._awaits_keyframe = False  # among the packets: the decoder may still hold an earlier one

    def decode(self, packet: "Packet[Any]") -> Iterator[TimedFrame | DamageReport]:
        self._awaits_keyframe &= not packet.is_keyframe
        try:
            frames = self._decoder.decode(packet)
        except FFmpegError:
            frames = None
        if frames is None or packet.is_corrupt:
            self._awaits_keyframe = True
            yield from self._begin_damage()
        for frame in frames or ():
            if frame.is_corrupt:
                yield from self._begin_damage()
            elif not self._is_damaged or (frame.key_frame and not self._awaits_keyframe):
                self._is_damaged = False
                pts = getattr(frame, "best_effort_timestamp", frame.pts)  # which older versions of PyAV lack
                yield from starmap(TimedFrame, self._clock.push(frame, pts, period=self._period))

    def release(self) -> Iterator[TimedFrame]:
        return starmap(TimedFrame, self._clock.release())

    def _begin_damage(self) -> Iterator[TimedFrame | DamageReport]:
        if not self._is_damaged:
            self._is_damaged = True
            yield from self.release()
            yield DamageReport("video", "frames are damaged")


def _deinterlaced(events: Iterator[TimedFrame | TimedAudio | DamageReport]) -> Iterator[TimedFrame | TimedAudio | DamageReport]:
    """Replace the frames that are flagged as interlaced by progressive ones, at the same rate."""
    deinterlacer: _Deinterlacer | None = None
    for event in events:
        is_break = isinstance(event, DamageReport) and event.track == "video"
        if deinterlacer is not None and (is_break or (isinstance(event, TimedFrame) and not deinterlacer.takes(event.frame))):
            yield from deinterlacer.push(None)
            deinterlacer = None
        if isinstance(event, TimedFrame) and (deinterlacer is not None or event.frame.interlaced_frame):
            deinterlacer = deinterlacer or _Deinterlacer(event.frame)
            yield from deinterlacer.push(event)
        else:
            yield event
    if deinterlacer is not None:
        yield from deinterlacer.push(None)


class _Deinterlacer:
    """FFmpeg's bwdif, for frames of one size and format. It holds one frame back."""

    def __init__(self, first: VideoFrame) -> None:
        self._shape = _shape_of(first)
        self._times = deque[float]()
        self._graph = Graph()
        self._graph.threads = 1  # the sandbox allows no others
        source = self._graph.add_buffer(width=first.width, height=first.height, format=first.format, time_base=Fraction(1, 1000))
        self._graph.link_nodes(source, self._graph.add("bwdif", "mode=send_frame:deint=interlaced"), self._graph.add("buffersink"))
        self._graph.configure()

    def takes(self, frame: VideoFrame) -> bool:
        return _shape_of(frame) == self._shape

    def push(self, shown: TimedFrame | None) -> Iterator[TimedFrame]:
        """Yield the frames that are ready; after None, all the rest."""
        if shown is not None:
            self._times.append(shown.timestamp)
        self._graph.push(None if shown is None else shown.frame)
        while self._times:
            try:
                frame = self._graph.pull()
            except NeedsInput, Drained:
                return
            yield TimedFrame(cast(VideoFrame, frame), self._times.popleft())


def _shape_of(frame: VideoFrame) -> tuple[int, int, str]:
    return frame.width, frame.height, frame.format.name


class _Converter:
    """Brings frames to the even `size` of the first one, with square pixels, as 8-bit BT.709 in 4:2:0."""

    def __init__(self, first: VideoFrame, stream: VideoStream, *, max_short_side: int) -> None:
        sides = (first.width * float(stream.sample_aspect_ratio or 1), first.height)
        scale = min(max_short_side / min(sides), 1.0)
        width, height = (max(round(length * scale / 2), 1) * 2 for length in sides)
        self.size = (width, height)
        self._reformatter = VideoReformatter()

    def convert(self, frame: VideoFrame) -> VideoFrame:
        has_alpha = any(component.is_alpha for component in frame.format.components)
        if has_alpha or profile_of(int(frame.color_primaries), int(frame.color_trc)) is not None:
            frame = VideoFrame.from_image(apply_colour_tags(as_image(frame, size=self.size), frame))
        return self._reformatter.reformat(
            frame,
            *self.size,
            format="yuv420p",
            src_colorspace=matrix_of(frame),
            dst_colorspace=Colorspace.ITU709,
            src_color_range=frame.color_range,
            dst_color_range=ColorRange.MPEG,
            interpolation=ACCURATE_SCALING,
            threads=1,
        )
