"""a film -> its cuts -> a clip of each scene, divided further where it is long"""

from collections.abc import Callable, Iterator, Sequence
from itertools import islice, pairwise
from math import ceil
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np
import torch
from jaxtyping import UInt8
from torch import Tensor

from aiprod_components.errors import InvalidMediaError, InvalidRequestError
from aiprod_components.media.encode import encode_chunks
from aiprod_components.media.films import SAMPLE_RATE, Film, stream_film, stream_film_sound, watch_film
from aiprod_components.tensors import Waveform
from aiprod_components.training.data.cuts import CutFinder
from aiprod_components.values import VideoShape

SIDE = 64  # of the pictures in which cuts are looked for
SHORTEST = 0.5  # seconds; shorter scenes are left out


def find_scenes(film: Path, *, watch: Callable[[float], None]) -> tuple[Film, list[tuple[float, float]]]:
    """Return the film's facts, and where each scene begins and ends. `watch` is told the seconds that were looked at."""
    finder = CutFinder()

    def see(at: float, picture: UInt8[np.ndarray, "h w 3"]) -> None:
        finder.see(at, picture)
        watch(at)

    facts = watch_film(film, side=SIDE, see=see)
    return facts, list(pairwise([0.0, *finder.cuts, facts.seconds]))


def divide(scenes: Sequence[tuple[float, float]], *, longest: float) -> list[tuple[float, float]]:
    """Divide scenes into equal parts of at most `longest` seconds, and leave out those that are too short to be one."""
    parts = list[tuple[float, float]]()
    for begin, end in scenes:
        count = max(ceil((end - begin) / longest - 1e-6), 1)
        edges = [begin + (end - begin) * part / count for part in range(count + 1)]
        parts += [(start, stop) for start, stop in pairwise(edges) if stop - start >= SHORTEST]
    return parts


def write_clips(
    film: Path,
    facts: Film,
    parts: Sequence[tuple[float, float]],
    folder: Path,
    *,
    side: int,
    watch: Callable[[int], None],
    warn: Callable[[str], None],
) -> list[Path]:
    """Write each part of a film as an mp4 with its sound, whose shorter side has at most `side` pixels. `watch` is told how many are done.

    `warn` is told when the sound cannot be decoded. Raises InvalidRequestError before it would overwrite a file.
    """
    scale = min(side / min(facts.width, facts.height), 1.0)
    width, height = (max(round(length * scale / 2), 1) * 2 for length in (facts.width, facts.height))
    rate = round(facts.rate, 3)
    shape = VideoShape(max(round(facts.seconds * rate), 1), height, width, rate)
    files = [folder / f"{film.stem}-{number:04}.mp4" for number in range(1, len(parts) + 1)]
    if there := next((file for file in files if file.exists()), None):
        raise InvalidRequestError(f"{there} exists already; name another folder with -o", field="output")
    folder.mkdir(parents=True, exist_ok=True)
    frames, at = _frames(film, shape), 0
    edges = [(round(begin * rate), round(end * rate)) for begin, end in parts]
    with TemporaryDirectory(prefix=".sound-", dir=folder) as aside:
        # All sound is decoded before the frames: a machine with one processor runs one sandbox at a time.
        spans = [(first / rate, last / rate) for first, last in edges]
        sounds = list(_save_sounds(film, spans, Path(aside), warn=warn)) if facts.has_sound else []
        for index, (file, (first, last)) in enumerate(zip(files, edges, strict=True)):
            for _ in islice(frames, first - at):
                pass
            sound = Waveform(torch.from_numpy(np.load(sounds[index]))[None], SAMPLE_RATE) if index < len(sounds) else None
            file.write_bytes(encode_chunks(islice(frames, last - first), frame_rate=rate, sound=sound))
            at = last
            watch(index + 1)
    return files


def _save_sounds(film: Path, spans: Sequence[tuple[float, float]], folder: Path, *, warn: Callable[[str], None]) -> Iterator[Path]:
    """Yield a file with the samples of each span, as far as the sound can be decoded."""
    done = 0
    try:
        for done, samples in enumerate(stream_film_sound(film, spans), 1):
            np.save(file := folder / f"{done}.npy", samples)
            yield file
    except InvalidMediaError as error:
        warn(f"the clips from number {done + 1} on are silent: {error.message}")


def _frames(film: Path, shape: VideoShape) -> Iterator[UInt8[Tensor, "1 1 H W 3"]]:
    for frame, times in stream_film(film, shape):
        for _ in range(times):
            yield torch.from_numpy(frame)[None, None]
