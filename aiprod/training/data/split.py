"""Split one long video (a "film") into training clips at its scene cuts.

A scene that is too long for one clip is cut into several pieces. Clips keep the film's frame rate and audio.
Black bars are cropped.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from fractions import Fraction
from math import ceil
from pathlib import Path
from tempfile import TemporaryFile

import numpy as np
import torch

from aiprod.training.data.defects import Bars, find_bars
from aiprod.training.data.scenes import Piece, SceneSplitter
from aiprod_components.errors import InvalidMediaError
from aiprod_components.files.presence import exists
from aiprod_components.files.user_files import replacing
from aiprod_components.media.archives import DamageReport, Frame, LongVideoReader, Planes, open_long_video
from aiprod_components.media.audio import AudioBlock
from aiprod_components.media.films import SAMPLE_RATE
from aiprod_components.media.frame_rates import measure_rate
from aiprod_components.media.output.encode import write_planes
from aiprod_components.tensors import Waveform

MIN_CLIP_SECONDS = 0.5  # min length of a clip in seconds; shorter scenes are left out
FRAMES_FOR_BARS = 12  # frames per clip that are searched for black bars
BLACK_LUMA = 16  # the brightness (Y) of black in limited-range video, whose values run from 16 to 235


@dataclass
class SplitSummary:
    """Summarizes how a film was split."""

    clips: int = 0
    scenes: int = 0
    cropped: int = 0  # number of clips whose black bars were removed
    short: list[float] = field(default_factory=list[float])  # start times, in seconds, of scenes left out as too short
    blank: list[float] = field(default_factory=list[float])  # start times of pieces left out because they show only one colour
    troubles: list[str] = field(default_factory=list[str])  # messages about parts of the film that could not be used


def split_video(
    film: Path, clip_path: Callable[[int], Path], *, max_seconds: float, max_side: int, watch: Callable[[float], None]
) -> SplitSummary:
    """Write a film's clips, each at most `max_seconds` seconds long and with at most `max_side` pixels on its shorter side.

    `clip_path` returns the path for a clip's number, which starts at 1. Existing clips are not rewritten, so a second
    call resumes. `watch` is a progress callback: it gets the seconds of film read so far.

    Raises InvalidMediaError if no frame can be read, or if the decoder process dies, for example because it was
    killed.
    """
    # `spool` holds the decoded frames on disk until their clip is written.
    with TemporaryFile(dir=clip_path(1).parent) as spool, open_long_video(film, max_short_side=max_side) as film_reader:
        writer = _ClipWriter(film_reader, SceneSplitter(spool, max_seconds=max_seconds), clip_path, max_seconds=max_seconds)
        try:
            for event in film_reader:  # a frame, a block of audio, or a notice of damaged data
                writer.take(event)
                watch(writer.seconds)
        except InvalidMediaError as error:
            if not writer.has_frames:
                raise
            problem = f"{error.problem} after {writer.seconds:.2f} s"
            raise InvalidMediaError(problem, field=error.field, hint="repeat the command, or convert the video") from error
        writer.end()
    return writer.outcome


class _ClipWriter:
    """Collects a film's decoded frames and audio, and writes each finished piece of a scene as a clip."""

    def __init__(
        self, film_reader: LongVideoReader, scenes: SceneSplitter, name_clip: Callable[[int], Path], *, max_seconds: float
    ) -> None:
        self.outcome = SplitSummary()
        self.seconds = 0.0
        self.has_frames = False
        self._film_reader = film_reader
        self._scenes = scenes
        self._name_clip = name_clip
        self._max_seconds = max_seconds
        self._blocks = list[AudioBlock]()
        self._damage: str | None = None

    def take(self, event: Frame | AudioBlock | DamageReport) -> None:
        if isinstance(event, AudioBlock):
            self._blocks.append(event)
        elif isinstance(event, Frame):
            if self._damage is not None:
                self._note(f"left out, as {self._damage}: {self.seconds:.2f} to {event.at:.2f} s")
                self._damage = None
            self.seconds = event.at
            self.has_frames = True
            self._write_all(self._scenes.add(event))
        elif event.track == "video":
            self._damage = self._damage or event.reason
            self._write_all(self._scenes.end())
        else:
            self._note(f"its audio is left out where it cannot be read: {event.reason}")

    def end(self) -> None:
        self._write_all(self._scenes.end())
        if self._damage is not None:
            self._note(f"left out, as {self._damage}: all after {self.seconds:.2f} s")

    def _note(self, trouble: str) -> None:
        if trouble not in self.outcome.troubles:
            self.outcome.troubles.append(trouble)

    def _write_all(self, pieces: Iterator[Piece]) -> None:
        for piece in pieces:
            self._write(piece)
            self._blocks = [block for block in self._blocks if block.start + block.seconds > piece.frames[-1].at]

    def _write(self, piece: Piece) -> None:
        outcome = self.outcome
        times = [frame.at for frame in piece.frames]
        outcome.scenes += piece.begins_scene
        rate = measure_rate(times, stated=self._film_reader.stated_frame_rate, tick=self._film_reader.time_base) or Fraction(0)
        count = ceil(self._max_seconds * rate - 1e-6) if piece.is_full else round((times[-1] - times[0]) * rate) + 1
        if not rate or count / rate < MIN_CLIP_SECONDS:
            outcome.short += times[:1] if piece.begins_scene else []
            return
        if all(frame.is_blank for frame in piece.frames):
            outcome.blank.append(times[0])
            return
        bars = self._bars_of(piece)
        outcome.clips += 1
        outcome.cropped += any(bars)
        file = self._name_clip(outcome.clips)
        if exists(file):
            return
        # The frame that is on the screen, up to half a period early, since times are rounded.
        shown = (piece.frames[bisect_right(times, times[0] + (number + 0.49) / rate) - 1] for number in range(count))
        frames = (_without_bars(self._scenes.read(frame), bars) for frame in shown)
        with replacing(file) as partial:
            write_planes(frames, partial, rate=rate, audio=self._audio(start=times[0], seconds=float(count / rate)))

    def _bars_of(self, piece: Piece) -> Bars:
        frames = piece.frames[:: ceil(len(piece.frames) / FRAMES_FOR_BARS)]
        bars = find_bars(np.max([self._scenes.read(frame)[0] for frame in frames], axis=0), black=BLACK_LUMA)
        return Bars(*(lines + lines % 2 for lines in bars))  # colour has half the lines

    def _audio(self, *, start: float, seconds: float) -> Waveform | None:
        blocks = [block for block in self._blocks if block.start < start + seconds and block.start + block.seconds > start]
        try:
            samples = self._film_reader.cut_audio(blocks, start=start, seconds=seconds) if blocks else None
        except InvalidMediaError:
            self._note(f"the clip at {start:.2f} s is silent, as its channels or its sample rate change")
            return None
        return None if samples is None else Waveform(torch.from_numpy(samples)[None], SAMPLE_RATE)


def _without_bars(planes: Planes, bars: Bars) -> Planes:
    def cropped(plane: np.ndarray, shrink: int) -> np.ndarray:
        top, bottom, left, right = (lines // shrink for lines in bars)
        return plane[top : len(plane) - bottom, left : plane.shape[1] - right]

    return cropped(planes[0], 1), cropped(planes[1], 2), cropped(planes[2], 2)
