"""Answer the calls that make a film of its shots (`calls/films.py`), on the CPU."""

import hashlib
import io
import math
from collections.abc import Iterator
from itertools import accumulate
from typing import Any, cast

import numpy as np
import torch
from PIL import Image, ImageOps
from pydantic import TypeAdapter

from aiprod_components.calls.decoding import SEGMENT, DecodeVideo
from aiprod_components.calls.films import EncodeSegment, FilmCall, JoinSegments, ShotAudio, ShotFrames, TakeLastFrame
from aiprod_components.media.audio import OUTPUT_SAMPLE_RATE, STEREO, read_audio, to_played
from aiprod_components.media.footage import probe_footage
from aiprod_components.media.output.encode import encode_still, join_segments
from aiprod_components.media.output.encoders import Encoder
from aiprod_components.media.output.thumbnails import join_thumbnails
from aiprod_components.stages.base import Progress
from aiprod_components.stages.preserved_source import FADE_SECONDS, read_in_pieces
from aiprod_components.stages.splicing import ColourCorrection, Frame
from aiprod_components.stages.video_file import Pixels, audio_of, make_video
from aiprod_components.tensors import EncodedFile, Frames, Waveform
from aiprod_components.values import Finding, Footage, Video
from aiprod_components.watermarks import Watermark

FRAMES_PER_PIECE = 8  # which the encoder's threads convert at once
MUSIC_FADE_SECONDS = 0.5  # music that is longer than the film fades out at its end
FINDINGS = TypeAdapter(tuple[Finding, ...])


def answer_film_call(call: FilmCall[Any], progress: Progress, *, watermark: Watermark | None, encoder: Encoder) -> EncodedFile | Video:
    if isinstance(call, TakeLastFrame):
        count = call.shot.video.num_frames
        (frame,) = _frames(call.shot, range(count - 1, count))
        return EncodedFile.of(encode_still(frame, format="png"))
    if isinstance(call, EncodeSegment):
        encoding = DecodeVideo((), call.video, container=SEGMENT)
        made = make_video(_segment_pieces(call, progress), encoding, watermark=watermark, encoder=encoder)
        findings = FINDINGS.dump_json(made.findings or ()).decode()
        return EncodedFile.of(made.data, frames_digest=made.frames_digest, findings=findings, thumbnails=made.thumbnails or ())
    assert isinstance(call, JoinSegments)
    return _join(call, progress)


def _segment_pieces(call: EncodeSegment, progress: Progress) -> Iterator[Pixels]:
    count = call.video.num_frames
    following = iter(()) if call.next_shot is None else _frames(call.next_shot, range(call.fade_frames))
    piece: list[Frame] = []
    for done, frame in enumerate(_frames(call.shot, range(call.start, call.start + count)), start=1):
        faded = done - (count - call.fade_frames)
        piece.append(_blend(frame, next(following), faded / (call.fade_frames + 1)) if faded > 0 else frame)
        if len(piece) == FRAMES_PER_PIECE or done == count:
            yield torch.stack(piece)[None]
            piece.clear()
            progress.advance(done, count)


def _blend(first: Frame, second: Frame, weight: float) -> Frame:
    return first.float().lerp_(second.float(), weight).round_().byte()


def _frames(shot: ShotFrames, numbers: range) -> Iterator[Frame]:
    """Yield some of a shot's frames as the film shows them."""
    frames = _fitted_frames(shot, numbers)
    if shot.follows is None:
        return frames
    given = torch.from_numpy(np.array(Image.open(io.BytesIO(cast(EncodedFile, shot.follows).data))))
    return map(ColourCorrection.between(list(_fitted_frames(shot, range(1))), [given]).apply, frames)


def _fitted_frames(shot: ShotFrames, numbers: range) -> Iterator[Frame]:
    """Yield for each of these times the source's nearest frame, cropped to the middle and resized."""
    video = shot.video
    if isinstance(shot.source, Footage):
        yield from read_in_pieces(shot.source, video, numbers, field="shots")
        return
    source = cast(Frames, shot.source)
    frames = source.pixels[0]
    for number in numbers:
        frame = frames[min(round(number * source.frame_rate / video.frame_rate), len(frames) - 1)]
        if frame.shape[:2] != (video.height, video.width):
            frame = torch.from_numpy(np.array(ImageOps.fit(Image.fromarray(frame.numpy()), (video.width, video.height))))
        yield frame


def _join(call: JoinSegments, progress: Progress) -> Video:
    segments = cast("tuple[EncodedFile, ...]", call.segments)
    rate = call.video.frame_rate

    def files() -> Iterator[bytes]:
        for done, segment in enumerate(segments, start=1):
            yield segment.data
            progress.advance(done, len(segments))

    data = join_segments(files(), frame_rate=rate, audio=_mix(call, progress))
    digest = hashlib.sha256("".join(segment.frames_digest for segment in segments).encode()).hexdigest()
    first_of_kind: dict[str, Finding] = {}  # a video has one finding of each kind
    for index, (segment, start) in enumerate(zip(segments, accumulate(call.lengths, initial=0), strict=False)):
        for finding in FINDINGS.validate_json(segment.findings):
            at_seconds = round(start / rate + finding.at_seconds, 3)
            first_of_kind.setdefault(finding.kind, Finding(finding.kind, at_seconds, f"shots.{index}: {finding.text}"))
    thumbnails = join_thumbnails([segment.thumbnails for segment in segments], lengths=call.lengths)
    return Video(data, call.video, digest, findings=tuple(first_of_kind.values()), thumbnails=thumbnails)


def _mix(call: JoinSegments, progress: Progress) -> Waveform | None:
    heard = [shot for shot in call.audio if not _is_silent(shot.encoding)]
    if call.music is None and not heard:
        return None
    seconds = call.video.seconds
    mixed = np.zeros((STEREO, _samples(seconds)), np.float32)
    if call.music is not None:
        music = read_audio(call.music, sample_rate=OUTPUT_SAMPLE_RATE, start=0.0, seconds=seconds)
        is_cut = (call.music.seconds or 0.0) > seconds + MUSIC_FADE_SECONDS
        _add(mixed, call.music_volume * music, start=0.0, fade_in=0.0, fade_out=min(MUSIC_FADE_SECONDS, seconds / 4) if is_cut else 0.0)
    for shot in heard:
        progress.advance(0, len(call.segments))
        # Even a cut fades for a moment, since it would click.
        _add(mixed, _own_audio(shot), start=shot.start, fade_in=max(shot.fade_in, FADE_SECONDS), fade_out=max(shot.fade_out, FADE_SECONDS))
    mixed /= max(mixed.max(), -mixed.min(), 1.0)  # the sum may exceed full scale
    return Waveform(torch.from_numpy(mixed)[None], OUTPUT_SAMPLE_RATE)


def _is_silent(encoding: DecodeVideo) -> bool:
    """Return whether a file has no audio. The plan cannot know that of one that another server makes."""
    return isinstance(encoding.sound, Footage) and not probe_footage(Footage(encoding.sound.data)).sound_seconds


def _own_audio(shot: ShotAudio) -> np.ndarray:
    seconds = shot.encoding.video.seconds
    audio = audio_of(shot.encoding, seconds=seconds)
    assert audio is not None, "a silent shot has no ShotAudio"
    return to_played(audio.samples[0].float().clamp(-1, 1).numpy(), rate=audio.sample_rate, count=_samples(seconds))


def _add(mixed: np.ndarray, samples: np.ndarray, *, start: float, fade_in: float, fade_out: float) -> None:
    """Add samples from second `start` on. They are faded in place, along a sine, which keeps the power of a cross-fade constant."""
    for part, seconds in ((samples, fade_in), (samples[:, ::-1], fade_out)):
        faded = part[:, : _samples(seconds)]
        faded *= np.sin(np.linspace(0, math.pi / 2, faded.shape[1], dtype=np.float32))
    target = mixed[:, _samples(start) :][:, : samples.shape[1]]
    target += samples[:, : target.shape[1]]


def _samples(seconds: float) -> int:
    return round(seconds * OUTPUT_SAMPLE_RATE)
