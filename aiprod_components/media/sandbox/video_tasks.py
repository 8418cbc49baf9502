"""Implement the sandbox child's tasks for video and audio, on top of those for images."""

from collections.abc import Iterator
from dataclasses import asdict, replace
from fractions import Fraction
from functools import partial
from itertools import takewhile

from av.audio.frame import AudioFrame

from aiprod_components.media.readers.archive_reader import TimedAudio, decode_long_video
from aiprod_components.media.readers.audio_probe import SAMPLE_BYTES, decode_audio, measure_audio, measure_audio_of_video
from aiprod_components.media.readers.film_reader import decode_film_audio, pick_film_frames, scan_video_file
from aiprod_components.media.readers.frame_picker import fit_mask_frame, pick_frames
from aiprod_components.media.readers.video_probe import measure_video
from aiprod_components.media.sandbox.image_tasks import ImageReaders, SandboxMessage, Upload


class Readers(ImageReaders):
    """Has one method for each kind of task that the parent process can send. `Task.kind` is the method's name.

    Each method yields its answers to the parent. Each is a `SandboxMessage`: a JSON header, and bytes such as pixels (or b"").
    A header `{"times": 3}` means that the next 3 output frames all show this answer's image.

    "Footage" is an uploaded video, whose bytes are in `upload.data`. A "film" or "archive" is a local file, which the
    child gets as an open file `descriptor`. `period` is the seconds between two output frames, such as "1/24".
    `start` is the first output frame that the parent needs.
    """

    def check_footage(self, upload: Upload) -> Iterator[SandboxMessage]:
        shape = measure_video(upload.data, field=upload.field)
        seconds, tracks, channels = measure_audio_of_video(upload.data, field=upload.field)
        yield asdict(replace(shape, sound_seconds=seconds, sound_tracks=tracks, sound_channels=channels)), b""

    def read_footage(
        self, upload: Upload, *, num_frames: int, height: int, width: int, period: str, start: int = 0
    ) -> Iterator[SandboxMessage]:
        picked = pick_frames(
            upload.data, field=upload.field, num_frames=num_frames, period=Fraction(period), size=(width, height), start=start
        )
        for image, times in picked:
            yield {"times": times}, image.tobytes()

    def read_mask_video(
        self, upload: Upload, *, num_frames: int, height: int, width: int, period: str, descriptor: int | None = None
    ) -> Iterator[SandboxMessage]:
        """Yield the frames of a mask video. They come from the open file `descriptor` if there is one, else from the upload."""
        pick = partial(pick_frames, upload.data) if descriptor is None else partial(pick_film_frames, descriptor)
        picked = pick(field=upload.field, num_frames=num_frames, period=Fraction(period), size=(width, height), fit=fit_mask_frame)
        for image, times in picked:
            yield {"times": times}, image.tobytes()

    def scan_film(self, upload: Upload, *, descriptor: int, side: int) -> Iterator[SandboxMessage]:
        """Yield the file's properties, then a thumbnail of each frame. A thumbnail's longer side has `side` pixels."""
        yield from scan_video_file(descriptor, field=upload.field, thumbnail_side=side)

    def read_film(
        self, upload: Upload, *, descriptor: int, num_frames: int, height: int, width: int, period: str, start: int
    ) -> Iterator[SandboxMessage]:
        end = start + num_frames
        size = (width, height)
        done = 0
        for image, times in pick_film_frames(
            descriptor, field=upload.field, num_frames=end, period=Fraction(period), size=size, start=start
        ):
            done += times
            if done > start:
                yield {"times": min(times, done - start)}, image.tobytes()

    def read_archive(self, upload: Upload, *, descriptor: int, side: int) -> Iterator[SandboxMessage]:
        """Yield a long video's frames, audio and damage in one pass. A frame's shorter side has at most `side` pixels."""
        for answer in decode_long_video(descriptor, field=upload.field, max_short_side=side):
            yield _as_block(*answer) if isinstance(answer, TimedAudio) else answer

    def check_audio(self, upload: Upload) -> Iterator[SandboxMessage]:
        seconds, tracks = measure_audio(upload.data, field=upload.field)
        yield {"seconds": seconds, "tracks": tracks}, b""

    def read_audio(self, upload: Upload) -> Iterator[SandboxMessage]:
        yield from _as_blocks(decode_audio(upload.data, field=upload.field))

    def read_film_audio(self, upload: Upload, *, descriptor: int, until: float | None = None) -> Iterator[SandboxMessage]:
        frames = decode_film_audio(descriptor, field=upload.field)
        yield from _as_blocks(takewhile(lambda timed: until is None or timed[1] < until, frames))


def _as_blocks(frames: Iterator[tuple[AudioFrame, float]]) -> Iterator[SandboxMessage]:
    """Yield blocks of samples. A block without samples marks the end."""
    for frame, at in frames:
        yield _as_block(frame, at)
    yield {"samples": 0}, b""


def _as_block(frame: AudioFrame, at: float) -> SandboxMessage:
    """Return raw samples, planar or interleaved as decoded."""
    kind = frame.format.packed.name
    channels = frame.layout.nb_channels
    interleaved = 1 if frame.format.is_planar else channels
    size = frame.samples * interleaved * SAMPLE_BYTES[kind]
    header = {"samples": frame.samples, "kind": kind, "planar": frame.format.is_planar, "rate": frame.sample_rate}
    payload = b"".join(bytes(plane)[:size] for plane in frame.planes)
    return header | {"channels": channels, "layout": frame.layout.name, "at": at}, payload
