"""Decode spans (runs of consecutive frames of a clip), and cut random crops from them.

The crops are the training data of the VAE, the upsampler and the preview networks.
"""

import random
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import cached_property
from math import inf
from threading import Condition

import numpy as np
import torch
from jaxtyping import UInt8
from torch import Tensor

from aiprod.training.data.cache import default_inspection_cache
from aiprod.training.data.inspection import drop_inspection_on_failure
from aiprod.training.objectives.sources import Pixels
from aiprod.training.pretrain.footage import Span, names_of, pick_varied_spans
from aiprod.training.pretrain.sizes import Crop
from aiprod_components.byte_cache import ByteCache
from aiprod_components.media.films import read_film, read_films
from aiprod_components.media.frames import resized
from aiprod_components.values import VideoShape

FRAME_CACHE_BYTES = 4 * 2**30  # size of the cache of decoded frames
# How many crops (also called windows) are cut from a cached span, on average, before another span replaces it.
# The number is high because decoding one span takes as long as 50 training steps of the VAE on an H100.
CROPS_PER_SPAN = 128
# The same for a least-squares fit, such as the preview network's. A fit uses few crops in total, so with CROPS_PER_SPAN
# it would see too few spans.
FITTED_CROPS_PER_SPAN = 16
HELD_OUT_SPANS = 16  # max number of spans that validation uses
MAX_SPANS_PER_DECODE = 16  # max neighbouring spans of a clip that are decoded together
# Limits of a bundle of files. Decoding so many bytes takes about as long as starting the process that decodes them.
MAX_BUNDLE_BYTES = 2**20
MAX_BUNDLE_FILES = 32
# Crops are usually at least this many pixels smaller than the frame, so that their position varies.
# At half resolution the margin is 16 pixels, the width of one latent.
CROP_MARGIN = 32

Frames = UInt8[Tensor, "T H W 3"]
type Group = Sequence[Span]  # neighbouring spans of one clip, in their order
type Bundle = Sequence[Group]


def max_cached_spans(pixels: int) -> int:
    """Return how many spans fit in half of the cache. The other half is for decoding ahead.

    `pixels` is the size of one span: frames x height x width. An RGB pixel takes 3 bytes.
    """
    return max(FRAME_CACHE_BYTES // 2 // (3 * pixels), 1)


class FrameReader:
    """Decodes spans in up to `threads` background threads, and keeps the frames in an LRU cache. It is thread-safe.

    Neighbouring spans of a clip are decoded together, as a group. If all spans fit into the cache, the groups of
    small files also share one decoding process, as a bundle.
    """

    def __init__(self, spans: Sequence[Span], *, threads: int = 1) -> None:
        self._cache = ByteCache[str, Frames](FRAME_CACHE_BYTES)
        groups = _group_spans(spans)
        all_fit = sum(3 * span.video.pixels for span in spans) <= FRAME_CACHE_BYTES
        self._bundles = _by_span_name(_bundle_small_files(groups) if all_fit else ([group] for group in groups))
        max_span_pixels = max(span.video.pixels for span in spans)
        self.threads = min(threads, max_cached_spans(max_span_pixels))
        self._decoders = ThreadPoolExecutor(self.threads, thread_name_prefix="decoder")
        # The running decodes, by the name of the bundle's first span.
        # A failed decode stays here, so that it is not retried for each batch.
        self._decoding: dict[str, Future[dict[str, Frames]]] = {}
        self._needed = set[str]()  # names of the spans that must not be evicted
        self._bytes_in_work = 0  # size of the groups that are being decoded
        self._lock = Condition()

    def frames(self, span: Span) -> Frames:
        found = self._find(span)
        if not isinstance(found, Future):
            return found
        decoded = found.result()
        return decoded[span.name] if span.name in decoded else self.frames(span)  # it has left its bundle

    def decoded_with(self, span: Span) -> list[Span]:
        """Return the spans that are decoded whenever this one is, including itself."""
        return [each for group in self._bundles[span.name] for each in group]

    def decode_ahead(self, spans: Iterable[Span]) -> None:
        for span in spans:
            self._find(span)

    def keep(self, spans: Iterable[Span]) -> None:
        """Protect these spans from eviction, until the next call."""
        self._needed = {span.name for span in spans}

    def close(self) -> None:
        self._decoders.shutdown(cancel_futures=True)

    def _find(self, span: Span) -> Frames | Future[dict[str, Frames]]:
        with self._lock:
            if (known := self._cache.get(span.name)) is not None:
                return known
            bundle = self._bundles[span.name]
            first = bundle[0][0].name
            if first not in self._decoding:
                self._decoding[first] = self._decoders.submit(self._decode, bundle)
            return self._decoding[first]

    def _decode(self, bundle: Bundle) -> dict[str, Frames]:
        decoded = dict[str, Frames]()
        with self._reserve_memory(sum(3 * _shape_of(group).pixels for group in bundle)):
            for group, whole in zip(bundle, _read(bundle), strict=True):
                if whole is not None:
                    decoded |= _cut_spans(whole, group)
            for name, frames in decoded.items():
                self._cache.put(name, frames, nbytes=frames.nbytes, needed=self._needed)
        with self._lock:
            self._bundles |= _by_span_name([group] for group in bundle)  # a group that has failed is read alone, which says why
            del self._decoding[bundle[0][0].name]
        return decoded

    @contextmanager
    def _reserve_memory(self, nbytes: int) -> Iterator[None]:
        """Let fewer threads decode long clips: a minute takes 1.8 GB at the specified size."""
        with self._lock:
            self._lock.wait_for(lambda: not self._bytes_in_work or self._bytes_in_work + nbytes <= FRAME_CACHE_BYTES // 2)
            self._bytes_in_work += nbytes
        try:
            yield
        finally:
            with self._lock:
                self._bytes_in_work -= nbytes
                self._lock.notify_all()


def _group_spans(spans: Sequence[Span]) -> list[Group]:
    clips = defaultdict[str, dict[int, Span]](dict)
    for span in sorted(spans, key=lambda span: span.start):
        clips[span.digest][span.start] = span
    ordered = (list(clip.values()) for clip in clips.values())
    return [own[first : first + MAX_SPANS_PER_DECODE] for own in ordered for first in range(0, len(own), MAX_SPANS_PER_DECODE)]


def _bundle_small_files(groups: Sequence[Group]) -> list[Bundle]:
    bundles = list[list[Group]]()
    free_bytes = 0.0
    for group in groups:
        if (nbytes := _film_bytes(group[0])) > free_bytes or len(bundles[-1]) == MAX_BUNDLE_FILES:
            bundles.append([])
            free_bytes = MAX_BUNDLE_BYTES
        bundles[-1].append(group)
        free_bytes -= nbytes
    return list(bundles)


def _film_bytes(span: Span) -> float:
    """Return the size of a span's file. An image and a lost file count as endless, so that they are read alone."""
    try:
        return max(span.file.stat().st_size, 1) if span.video.num_frames > 1 else inf
    except OSError:
        return inf


def _by_span_name(bundles: Iterable[Bundle]) -> dict[str, Bundle]:
    return {span.name: bundle for bundle in bundles for group in bundle for span in group}


def _shape_of(group: Group) -> VideoShape:
    return replace(group[0].video, num_frames=group[-1].start - group[0].start + group[0].video.num_frames)


def _read(bundle: Bundle) -> Sequence[UInt8[np.ndarray, "T H W 3"] | None]:
    """Return each group's frames. A group that cannot be read is None, and raises InvalidMediaError if it is alone."""
    if len(bundle) > 1:
        return read_films([(group[0].file, _shape_of(group), group[0].start) for group in bundle])
    (group,) = bundle
    with drop_inspection_on_failure(group[0].digest, default_inspection_cache()):
        return [read_film(group[0].file, _shape_of(group), start=group[0].start)]


def _cut_spans(whole: UInt8[np.ndarray, "T H W 3"], spans: Sequence[Span]) -> dict[str, Frames]:
    """Copy the spans of a longer clip, so that each can be freed alone."""
    views = {span.name: whole[span.start - spans[0].start :][: span.video.num_frames] for span in spans}
    return {name: torch.from_numpy(view if len(view) == len(whole) else view.copy()) for name, view in views.items()}


def half_resolution(frames: Frames) -> Frames:
    """Return frames as stage 1 sees them."""
    return resized(frames, height=frames.shape[1] // 2, width=frames.shape[2] // 2)


@dataclass(frozen=True)
class CropSource:
    """Draws batches of `rows` crops, mirrored at random. A fraction of the batches is cut from clips at half resolution.

    A crop that fills the frame has only one position, and a network would learn the blocks of a still scene by heart. So crops
    leave a margin to move in, except in the batches that may fill the frame.
    """

    reader: FrameReader
    trained: Sequence[Span]
    unseen: Sequence[Span]
    crop: Crop
    rows: int
    half_fraction: float = 0.0
    whole_frame_fraction: float = 0.0
    windows_a_span: int = CROPS_PER_SPAN
    first_span: int = 0  # of the first pool, so that each round sees other clips of a large archive

    def draw(self, number: int, rng: random.Random) -> Pixels:
        is_half, margin, spans = self._choose(number, rng)
        following = self._following(number)
        if following:  # with the rest of the last one's clip
            self.reader.keep(self._rotated(number, range(self._pool_size + len(following) + MAX_SPANS_PER_DECODE - 1)))
        self.reader.decode_ahead([*spans, *following])
        return torch.stack([self._window(span, rng, is_half=is_half, margin=margin) for span in spans])

    def name_clips(self, number: int, rng: random.Random) -> tuple[str, ...]:
        return names_of(self._choose(number, rng)[2])

    def _choose(self, number: int, rng: random.Random) -> tuple[bool, int, list[Span]]:
        is_half = rng.random() < self.half_fraction
        margin = 0 if rng.random() < self.whole_frame_fraction else CROP_MARGIN
        return is_half, margin, rng.choices(self._pool(number), k=self.rows)

    def held_out(self) -> list[Pixels]:
        return self._held_out

    @cached_property
    def _held_out(self) -> list[Pixels]:
        """Copies, so that no checkpoint decodes their clips again."""
        spans = pick_varied_spans([span for span in self.unseen if span.video.num_frames >= self._length], HELD_OUT_SPANS)
        self.reader.decode_ahead(spans)
        return [self._window(span, random.Random(number), is_half=False, margin=0)[None].clone() for number, span in enumerate(spans)]

    @cached_property
    def _length(self) -> int:
        return min(self.crop.num_frames, max(span.video.num_frames for span in self.trained))

    @cached_property
    def _shuffled(self) -> list[Span]:
        """The spans that are long enough. Those of a clip stay together, since they are decoded together."""
        spans = [span for span in self.trained if span.video.num_frames >= self._length]
        return sorted(spans, key=lambda span: span.digest[::-1])

    def _pool(self, number: int) -> list[Span]:
        """Return the spans from which a batch is cut: all, or as many as stay decoded, which move on with each batch."""
        return self._shuffled if len(self._shuffled) <= self._pool_size else self._rotated(number, range(self._pool_size))

    def _following(self, number: int) -> list[Span]:
        """Return the spans that enter the pool next."""
        ahead = min(self.reader.threads, self._pool_size // 2, len(self._shuffled) - self._pool_size)
        return self._rotated(number, range(self._pool_size, self._pool_size + ahead))

    def _rotated(self, number: int, places: range) -> list[Span]:
        first = self.first_span + number * self.rows // self.windows_a_span
        return [self._shuffled[(first + place) % len(self._shuffled)] for place in places]

    @cached_property
    def _pool_size(self) -> int:
        return max_cached_spans(max(span.video.pixels for span in self._shuffled))

    def _window(self, span: Span, rng: random.Random, *, is_half: bool, margin: int) -> Frames:
        scale = 2 if is_half else 1
        height, width = (min(scale * self.crop.side, side - margin) for side in (span.video.height, span.video.width))
        first = rng.randint(0, span.video.num_frames - self._length)
        top = rng.randint(0, span.video.height - height)
        left = rng.randint(0, span.video.width - width)
        window = self.reader.frames(span)[first : first + self._length, top : top + height, left : left + width]
        window = window.flip(2) if rng.random() < 0.5 else window
        return half_resolution(window) if is_half else window
