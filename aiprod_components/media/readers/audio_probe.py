"""Measure and decode the audio of uploaded files, within limits on length, sample rate and channels.

Uploads are untrusted, so this code runs in the sandbox, a child process without rights. Code in the sandbox imports
neither torch nor NumPy.
"""

import io
import re
from collections.abc import Collection, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from fractions import Fraction

from av.audio.frame import AudioFrame
from av.audio.stream import AudioStream
from av.codec import Codec
from av.container import InputContainer
from av.stream import Disposition

from aiprod_components.errors import InvalidMediaError
from aiprod_components.media.readers.video_probe import (
    MATROSKA_START,
    MAX_SECONDS,
    MP4_START,
    check_bytes,
    check_index,
    damaged_file_error,
    limit_packets,
    open_container,
)

# The accepted formats, as error messages list them.
ACCEPTED_AUDIO = "a wav, mp3, aac, flac, m4a, ogg, aiff, caf, mp4, mov or webm"
# The accepted codecs, as error messages list them.
CODEC_NAMES = "AAC, MP3, MP2, Opus, Vorbis, FLAC, ALAC, AC-3, E-AC-3, DTS, AMR or PCM"
# FFmpeg's names for the same codecs. Uncompressed audio (PCM) has a name for each sample format, and so its own list.
AUDIO_CODECS = (
    *("aac", "mp3", "mp3float", "mp2", "mp2float", "opus", "libopus", "vorbis", "flac", "alac"),
    *("ac3", "eac3", "dca", "amrnb", "amrwb"),
)
PCM_CODECS = (
    *("pcm_u8", "pcm_s8", "pcm_s16le", "pcm_s16be", "pcm_s24le", "pcm_s24be", "pcm_s32le", "pcm_s32be"),
    *("pcm_f32le", "pcm_f32be", "pcm_f64le", "pcm_f64be"),
    *("pcm_mulaw", "pcm_alaw"),  # used by telephones
)
MIN_SECONDS = 0.01  # shorter audio is inaudible
MIN_SAMPLE_RATE = 4000  # in Hz; a lower rate cannot carry usable audio
MAX_SAMPLE_RATE = 192_000
MAX_CHANNELS = 8
MAX_SAMPLES = MAX_SECONDS * 48_000 * 2  # the limit for all channels together: as many samples as the longest 48 kHz stereo audio has
# FFmpeg's demuxer for each file signature.
DEMUXERS_BY_SIGNATURE: tuple[tuple[re.Pattern[bytes], str], ...] = (
    (MP4_START, "mov"),
    (re.compile(re.escape(MATROSKA_START)), "matroska"),
    (re.compile(rb"RIFF.{4}WAVE", re.DOTALL), "wav"),
    (re.compile(rb"FORM.{4}AIF[FC]", re.DOTALL), "aiff"),
    (re.compile(rb"caff"), "caf"),
    (re.compile(rb"OggS"), "ogg"),
    (re.compile(rb"fLaC"), "flac"),
    (re.compile(rb"\xff[\xf0\xf1\xf8\xf9]"), "aac"),
    (re.compile(rb"ID3|\xff[\xe2-\xe7\xf2-\xf7\xfa-\xff]"), "mp3"),
)
# Bytes per sample for each of FFmpeg's sample formats.
SAMPLE_BYTES: dict[str, int] = {"u8": 1, "s16": 2, "s32": 4, "flt": 4, "dbl": 8}


def measure_audio(data: bytes, *, field: str) -> tuple[float, int]:
    """Return the duration in seconds, measured from the packets, and the number of audio tracks.

    Only the beginning is decoded. Raises InvalidMediaError.
    """
    with _open_audio(data, field=field) as (container, stream):
        seconds = _measure_seconds(container, stream, field=field)
        if seconds > MAX_SECONDS:
            raise InvalidMediaError.about(field, f"must be at most {MAX_SECONDS} s long, got {seconds:.0f} s", hint="cut it")
        if seconds < MIN_SECONDS:
            raise InvalidMediaError.about(field, f"must be at least {MIN_SECONDS} s long, got {seconds:.2g} s", hint="use a longer one")
        return seconds, _count_tracks(container)


def measure_audio_of_video(data: bytes, *, field: str) -> tuple[float, int, int]:
    """Return the seconds of a video's audio, the number of its tracks, and the channels of the one that is read.

    The seconds are 0 if the video has no readable audio. That is no error, since a video needs no audio.
    """
    tracks = 0
    with suppress(InvalidMediaError), _open_file(data, field=field) as container:
        tracks = _count_tracks(container)
        if (stream := find_audio(container)) is not None:
            return _measure_seconds(container, stream, field=field), tracks, stream.codec_context.channels
    return 0.0, tracks, 0


def decode_audio(data: bytes, *, field: str) -> Iterator[tuple[AudioFrame, float]]:
    """Yield decoded frames with their start in seconds, counted from the first video frame, or from the first sample if there is none.

    Raises InvalidMediaError when the file is damaged or has too many samples.
    """
    left = MAX_SAMPLES
    with _open_audio(data, field=field) as (container, stream):
        for frame, at in timed_frames(container, stream, field=field):
            left -= frame.samples * frame.layout.nb_channels
            if left < 0:
                raise InvalidMediaError.about(field, f"must have at most {MAX_SAMPLES} samples", hint="cut it, or lower its rate")
            yield frame, at


def timed_frames(container: InputContainer, stream: AudioStream, *, field: str) -> Iterator[tuple[AudioFrame, float]]:
    """Do what `decode_audio` does with an open file of any length."""
    start = _start(container)
    for frame in container.decode(stream):
        check_frame(frame, field=field)
        began = Fraction(frame.pts or 0) * (frame.time_base or Fraction(1))
        start = began if start is None else start
        yield frame, float(began - start)


def _start(container: InputContainer) -> Fraction | None:
    """Start time of the first video frame."""
    for stream in container.streams.video:
        if not stream.disposition & Disposition.attached_pic and stream.start_time is not None and stream.time_base:
            return stream.start_time * stream.time_base
    return None


@contextmanager
def _open_audio(data: bytes, *, field: str) -> Iterator[tuple[InputContainer, AudioStream]]:
    """Open the container and find the first audio stream with an accepted codec."""
    with _open_file(data, field=field) as container:
        stream = find_audio(container)
        if stream is None and container.streams.audio:
            raise InvalidMediaError.about(field, f"has no audio in {CODEC_NAMES}", hint="save it as a wav")
        if stream is None:
            raise InvalidMediaError.about(field, "has no audio in it", hint=f"use {ACCEPTED_AUDIO} with some")
        yield container, stream


def _open_file(data: bytes, *, field: str) -> AbstractContextManager[InputContainer]:
    check_bytes(data, field=field, accepted=ACCEPTED_AUDIO)
    reader = next((name for start, name in DEMUXERS_BY_SIGNATURE if start.match(data)), None)
    if reader is None:
        raise InvalidMediaError.about(field, "is not an audio file", hint=f"use {ACCEPTED_AUDIO}")
    check_index(data, field=field)
    readers = [name for _, name in DEMUXERS_BY_SIGNATURE]
    return open_container(io.BytesIO(data), field=field, reader=reader, readers=readers, codecs=[*AUDIO_CODECS, *PCM_CODECS])


def find_audio(container: InputContainer, *, codecs: Collection[str] = (*AUDIO_CODECS, *PCM_CODECS)) -> AudioStream | None:
    """Return the first audio stream with an accepted codec, ready to be decoded, or None."""
    stream = next((each for each in container.streams.audio if _is_known(each, codecs)), None)
    if stream is not None:
        stream.codec_context.thread_count = 1  # the sandbox allows no other threads
    return stream


def _count_tracks(container: InputContainer) -> int:
    """Count the audio tracks. Beside others, one that FFmpeg has no decoder for is their copy, as is the spatial audio of an iPhone."""
    tracks = container.streams.audio
    return sum(getattr(track.codec_context, "codec", None) is not None for track in tracks) or len(tracks)


def _is_known(stream: AudioStream, codecs: Collection[str]) -> bool:
    codec: Codec | None = getattr(stream.codec_context, "codec", None)  # missing when FFmpeg does not know the codec
    return codec is not None and codec.name in codecs


def _measure_seconds(container: InputContainer, stream: AudioStream, *, field: str) -> float:
    first: AudioFrame | None = None
    begin, end = None, Fraction(0)
    for packet in limit_packets(container.demux(stream), field=field):
        if packet.pts is not None:
            began = packet.pts * packet.time_base
            begin = began if begin is None else min(begin, began)
            end = max(end, began + (packet.duration or 0) * packet.time_base)
        first = first or next(iter(stream.decode(packet)), None)
    if first is None or begin is None:
        raise damaged_file_error(field, "none of its audio can be decoded")
    check_frame(first, field=field)
    return float(end - max(begin, Fraction(0)))


def check_frame(frame: AudioFrame, *, field: str) -> None:
    if frame.sample_rate < MIN_SAMPLE_RATE:
        raise InvalidMediaError.about(
            field, f"must have at least {MIN_SAMPLE_RATE} samples a second, got {frame.sample_rate}", hint="save it again as a wav"
        )
    if frame.sample_rate > MAX_SAMPLE_RATE or frame.layout.nb_channels > MAX_CHANNELS or frame.format.packed.name not in SAMPLE_BYTES:
        raise InvalidMediaError.about(
            field,
            f"must have at most {MAX_SAMPLE_RATE} samples a second in {MAX_CHANNELS} channels, "
            f"got {frame.sample_rate} in {frame.layout.nb_channels}",
            hint="save it again as a wav",
        )
