"""Validate uploaded audio, and read it as stereo samples of a given rate and length.

An upload is untrusted, so a sandboxed child process decodes it (`readers/audio_probe.py`). This process receives only
metadata and blocks of decoded samples.
"""

from collections.abc import Callable, Iterator, Mapping
from fractions import Fraction
from math import inf, isfinite
from typing import Any, NamedTuple, cast

import av
import numpy as np
from jaxtyping import Float

from aiprod_components.errors import InvalidMediaError
from aiprod_components.media.footage import DEFAULT_FIELD as FOOTAGE_FIELD
from aiprod_components.media.footage import probe_footage
from aiprod_components.media.readers.audio_probe import MAX_CHANNELS, MAX_SAMPLE_RATE, MAX_SAMPLES
from aiprod_components.media.sandbox.client import CHECK_LIMITS, READ_LIMITS, Answers, Task, read_in_sandbox, unreadable_file_error
from aiprod_components.values import Footage, InputAudio

DEFAULT_FIELD = "sound"  # the request field that errors name when the caller gives none
UNREADABLE_HINT = "make it shorter, or save it again as wav"  # the hint in errors about a file that cannot be read
STEREO = 2  # number of channels
OUTPUT_SAMPLE_RATE = 48_000  # sample rate of uploaded audio in a finished video
# If the timestamps of two decoded blocks leave a gap longer than this, the gap is filled with silence. A shorter gap
# comes from coarse timestamps, and is closed.
MIN_PAUSE_SECONDS = 0.05
MARGIN_SECONDS = 1.0  # extra audio that is read after the requested end, since resampling looks ahead
# For each of FFmpeg's sample formats: the NumPy type, the value of silence, and the distance from silence to full scale.
SAMPLE_FORMATS: dict[str, tuple[type, float, float]] = {
    "u8": (np.uint8, 128.0, 128.0),
    "s16": (np.int16, 0.0, 2.0**15),
    "s32": (np.int32, 0.0, 2.0**31),
    "flt": (np.float32, 0.0, 1.0),
    "dbl": (np.float64, 0.0, 1.0),
}
Samples = Float[np.ndarray, "_ _"]


class AudioBlock(NamedTuple):
    """A run of consecutive decoded samples."""

    samples: Samples  # channels x samples
    layout: str  # FFmpeg's channel layout, such as "stereo"
    rate: int  # samples per second
    start: float  # the time of the first sample, in seconds

    @property
    def seconds(self) -> float:
        return self.samples.shape[1] / self.rate


def check_audio(data: bytes, *, field: str) -> InputAudio:
    """Check uploaded audio by decoding its beginning. Raises InvalidMediaError, which names the request's `field`."""
    task = audio_task(data, field=field)
    with read_in_sandbox([task], limits=CHECK_LIMITS) as answers:
        return audio_from_answer(task, answers)


def audio_task(data: bytes, *, field: str) -> Task:
    """Return the sandbox task that checks uploaded audio."""
    return Task("check_audio", field, data, UNREADABLE_HINT, {})  # the reader `check_audio` takes no further arguments


def audio_from_answer(task: Task, answers: Answers) -> InputAudio:
    """Return the checked audio from the sandbox's answer. Raises InvalidMediaError."""
    match answers.header(task):
        case {"seconds": float(seconds), "tracks": int(tracks)} if isfinite(seconds) and seconds > 0:
            return InputAudio(task.data, seconds, tracks)
        case _:
            raise unreadable_file_error(task, "it reported an impossible length")


def probe_audio(audio: InputAudio | Footage) -> float:
    """Return the seconds of audio, 0 for none. Audio that was not checked yet is checked here."""
    if isinstance(audio, Footage):
        return probe_footage(audio).sound_seconds
    return cast(float, check_audio(audio.data, field=DEFAULT_FIELD).seconds) if audio.seconds is None else audio.seconds


def read_audio(
    audio: InputAudio | Footage,
    *,
    sample_rate: int,
    start: float,
    seconds: float,
    watch: Callable[[], None] = lambda: None,
    field: str = "",
) -> Float[np.ndarray, "2 N"]:
    """Return `seconds` of stereo audio from second `start` on, with silence where the file has none.

    Raises InvalidMediaError when the file is damaged. `watch` is called at every block; what it raises stops the work.
    """
    field = field or (FOOTAGE_FIELD if isinstance(audio, Footage) else DEFAULT_FIELD)
    task = Task("read_audio", field, audio.data, UNREADABLE_HINT, {})
    with read_in_sandbox([task], limits=READ_LIMITS) as answers:
        blocks = list(_take_until(receive_blocks(task, answers, watch=watch), start + seconds + MARGIN_SECONDS))
    samples = cut_audio(blocks, sample_rate=sample_rate, start=start, seconds=seconds, task=task)
    is_surround = any(len(block.samples) > STEREO for block in blocks)
    return samples / np.abs(samples).max(initial=1.0) if is_surround else samples  # its channels can add up to more than full scale


def _take_until(blocks: Iterator[AudioBlock], seconds: float) -> Iterator[AudioBlock]:
    """Yield blocks until one ends after the given time. Blocks that overlap are played in turn."""
    end = -inf
    for block in blocks:
        yield block
        end = _place(block, after=end) + block.seconds
        if end > seconds:
            return


def _place(block: AudioBlock, *, after: float) -> float:
    """Return when a block is played, if the one before it ends at second `after`."""
    return block.start if block.start > after + MIN_PAUSE_SECONDS else after


def cut_audio(blocks: list[AudioBlock], *, sample_rate: int, start: float, seconds: float, task: Task) -> Float[np.ndarray, "2 N"]:
    """Do what `read_audio` does with decoded blocks."""
    _check_uniform(blocks, task=task)
    cut = np.zeros((STEREO, round(seconds * sample_rate)), np.float32)
    for run in _group_continuous(blocks):
        _copy_into(cut, _resample(run, sample_rate=sample_rate, task=task), first=round((run[0].start - start) * sample_rate))
    return cut


def _copy_into(cut: Samples, audio: Samples, *, first: int) -> None:
    """Copy the part of `audio` that overlaps `cut`. `audio` starts at index `first` of `cut`, which may be out of range."""
    begin, end = max(first, 0), min(first + audio.shape[1], cut.shape[1])
    if begin < end:
        cut[:, begin:end] = audio[:, begin - first : end - first]


def receive_blocks(
    task: Task, answers: Answers, *, watch: Callable[[], None] = lambda: None, any_length: bool = False
) -> Iterator[AudioBlock]:
    """Yield the blocks that the sandbox decodes. With `any_length` the limit of samples holds for each block, not for their sum."""
    left = MAX_SAMPLES
    while (header := answers.header(task)).get("samples") != 0:
        block = receive_block(task, answers, header, max_samples=left)
        left -= 0 if any_length else block.samples.size
        yield block
        watch()


def receive_block(task: Task, answers: Answers, header: Mapping[str, Any], *, max_samples: int = MAX_SAMPLES) -> AudioBlock:
    """Read the block that a header announces, of at most `max_samples` samples."""
    match header:
        case {
            "samples": int(count),
            "channels": int(channels),
            "kind": str(kind),
            "planar": bool(planar),
            "layout": str(layout),
            "rate": int(rate),
            "at": float(at),
        } if (
            kind in SAMPLE_FORMATS and 0 < channels <= MAX_CHANNELS and 0 < rate <= MAX_SAMPLE_RATE and 0 < count * channels <= max_samples
        ):
            values = _receive_samples(task, answers, kind=kind, shape=(channels, count) if planar else (count, channels))
            return AudioBlock(values if planar else values.T, layout, rate, at)
        case _:
            raise unreadable_file_error(task, "it sent impossible samples")


def _receive_samples(task: Task, answers: Answers, *, kind: str, shape: tuple[int, int]) -> Samples:
    """Read raw samples and scale them to -1...1."""
    dtype, silence, loudest = SAMPLE_FORMATS[kind]
    raw = np.empty(shape, dtype)
    answers.fill(task, raw.reshape(-1).view(np.uint8).data)
    return np.nan_to_num((raw.astype(np.float64) - silence) / loudest).clip(-1, 1).astype(np.float32)


def _check_uniform(blocks: list[AudioBlock], *, task: Task) -> None:
    kinds = {(block.layout, block.rate, len(block.samples)) for block in blocks}
    if len(kinds) > 1:
        raise InvalidMediaError.about(task.field, "changes its channels or its sample rate midway", hint=UNREADABLE_HINT)


def _group_continuous(blocks: list[AudioBlock]) -> list[list[AudioBlock]]:
    """Group blocks that follow each other without a pause."""
    runs: list[list[AudioBlock]] = []
    end = -inf
    for block in blocks:
        start = _place(block, after=end)
        if not runs or start > end:
            runs.append([])
        runs[-1].append(block)
        end = start + block.seconds
    return runs


def to_played(samples: Samples, *, rate: int, count: int) -> Float[np.ndarray, "2 N"]:
    """Return mono or stereo samples as `count` stereo samples at `OUTPUT_SAMPLE_RATE`, with silence after their end."""
    stereo = np.ascontiguousarray(np.broadcast_to(samples, (STEREO, samples.shape[1])))
    played = np.zeros((STEREO, count), np.float32)
    frame = av.AudioFrame.from_ndarray(stereo, format="fltp", layout="stereo")
    _copy_into(played, _as_stereo(frame, rate=rate, sample_rate=OUTPUT_SAMPLE_RATE), first=0)
    return played


def _resample(run: list[AudioBlock], *, sample_rate: int, task: Task) -> Samples:
    """Join the blocks and convert them to stereo at `sample_rate`."""
    layout = run[0].layout
    rate = run[0].rate
    whole = np.concatenate([block.samples for block in run], axis=1)
    if len(whole) == 1:
        whole = np.repeat(whole, STEREO, axis=0)
        layout = "stereo"
    try:
        # Interleaved, since PyAV accepts at most seven planar channels.
        frame = av.AudioFrame.from_ndarray(np.ascontiguousarray(whole.T).reshape(1, -1), format="flt", layout=layout)
    except ValueError as error:
        raise unreadable_file_error(task, "it reported an impossible channel layout") from error
    return _as_stereo(frame, rate=rate, sample_rate=sample_rate)


def _as_stereo(frame: av.AudioFrame, *, rate: int, sample_rate: int) -> Samples:
    frame.sample_rate = rate
    frame.pts = 0
    frame.time_base = Fraction(1, rate)
    resampler = av.AudioResampler(format="fltp", layout="stereo", rate=sample_rate)
    resampled = [part.to_ndarray() for part in (*resampler.resample(frame), *resampler.resample(None))]
    return np.concatenate([np.zeros((STEREO, 0), np.float32), *resampled], axis=1)
