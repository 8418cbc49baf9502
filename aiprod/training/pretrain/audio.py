"""Provide the audio on which a new model is trained.

A span is a piece of a clip. `AudioStore` decodes each span's audio once, at the model's sample rate, and caches it
in a file. `AudioSource` draws random excerpts from that cache.
"""

import logging
import random
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import groupby
from pathlib import Path

import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Float
from safetensors import SafetensorError, safe_open
from scipy.signal import resample_poly
from torch import Tensor

from aiprod.training.data.entries import is_cached, read_cache_entry, save_atomically
from aiprod.training.data.prefetcher import prefetching
from aiprod.training.objectives.sources import Waveforms
from aiprod.training.pretrain.footage import Span, names_of, pick_varied_spans
from aiprod.training.pretrain.pixels import HELD_OUT_SPANS
from aiprod_components.errors import InvalidMediaError
from aiprod_components.media.films import SAMPLE_RATE, stream_film_audio

logger = logging.getLogger(__name__)

GAINS = (0.25, 2.0)  # range of an excerpt's random gain, so that the VAE learns to encode uploads of any loudness


@dataclass(frozen=True)
class AudioStore:
    """Caches each span's audio as a file in `folder`, at the sample rate `rate`."""

    folder: Path
    rate: int

    def read(self, span: Span, *, seconds: float, start: float = 0.0) -> Float[Tensor, "2 N"]:
        """Return `seconds` of a span's audio from the second `start` on, padded with silence if the span ends earlier."""
        first = round(start * self.rate)
        count = round(seconds * self.rate)
        label_in_errors = f"the audio of {span.file.name}"
        samples = read_cache_entry(self._file(span), name=label_in_errors)["samples"][:, first : first + count].float()
        return F.pad(samples, (0, count - samples.shape[1]))

    def is_damaged(self, span: Span) -> bool:
        """Return whether a span's cached audio is empty, which means that it could not be decoded."""
        try:
            with safe_open(self._file(span), "pt") as file:
                return not file.get_slice("samples").get_shape()[1]
        # A missing or broken cache file does not count here: `read` reports it, and the audio is then cached again.
        except FileNotFoundError, SafetensorError:
            return False

    def missing(self, spans: Sequence[Span]) -> list[Span]:
        return [span for span in spans if not is_cached(self._file(span))]

    def add(
        self, spans: Sequence[Span], *, watch: Callable[[int], None], warn: Callable[[str], None] = logger.warning, threads: int = 1
    ) -> None:
        """Decode and cache the audio of these spans, one clip at a time. `watch` gets the number of spans that are done."""
        spans_by_clip = (sorted(group, key=lambda span: span.start) for _, group in groupby(spans, key=lambda span: span.file))
        done = 0
        with prefetching(partial(self._add_clip, warn=warn), spans_by_clip, threads=threads) as results:
            for clip_spans, future in results:
                future.result()
                done += len(clip_spans)
                watch(done)

    def _add_clip(self, spans: Sequence[Span], *, warn: Callable[[str], None]) -> None:
        times = [(span.start / span.video.frame_rate, span.start / span.video.frame_rate + span.video.seconds) for span in spans]
        for span, samples in zip(spans, _audio_until_damage(spans[0].file, times, warn), strict=True):
            resampled = torch.as_tensor(resample_poly(samples, self.rate, SAMPLE_RATE, axis=1) if samples.size else samples)
            save_atomically({"samples": resampled.half().contiguous()}, self._file(span))

    def _file(self, span: Span) -> Path:
        return self.folder / span.digest[:2] / f"{span.name}.safetensors"


def _audio_until_damage(file: Path, times: Sequence[tuple[float, float]], warn: Callable[[str], None]) -> Iterator[np.ndarray]:
    """Yield the audio of each span, and no samples from a damage on: the check has heard only the first."""
    done = 0
    try:
        for done, samples in enumerate(stream_film_audio(file, times), 1):  # noqa: B007 - the count is read below
            yield samples
    except InvalidMediaError as error:
        if not file.is_file():
            raise
        warn(f"{error.problem}; {len(times) - done} of its spans are trained without their audio")
        yield from (np.zeros((2, 0), np.float32) for _ in times[done:])


@dataclass(frozen=True)
class AudioSource:
    """Draws `rows` pieces of so many `seconds`."""

    store: AudioStore
    trained: Sequence[Span]
    unseen: Sequence[Span]
    seconds: float
    rows: int

    def draw(self, number: int, rng: random.Random) -> Waveforms:
        return torch.stack([self._piece(span, rng) for span in rng.choices(self.trained, k=self.rows)])

    def name_clips(self, number: int, rng: random.Random) -> tuple[str, ...]:
        return names_of(rng.choices(self.trained, k=self.rows))

    def held_out(self) -> list[Waveforms]:
        return [self.store.read(span, seconds=self.seconds)[None] for span in pick_varied_spans(self.unseen, HELD_OUT_SPANS)]

    def _piece(self, span: Span, rng: random.Random) -> Float[Tensor, "2 N"]:
        start = rng.uniform(0, max(span.video.seconds - self.seconds, 0))
        return (self.store.read(span, seconds=self.seconds, start=start) * rng.uniform(*GAINS)).clamp(-1, 1)
