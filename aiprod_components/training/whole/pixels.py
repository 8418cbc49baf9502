"""Read the frames of spans, and cut random windows from them for the VAE, the upsampler and the previews."""

import random
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import UInt8
from torch import Tensor

from aiprod_components.byte_cache import ByteCache
from aiprod_components.media.films import read_film
from aiprod_components.training.data.cache import default_cache
from aiprod_components.training.data.looking import checked_again_on_failure
from aiprod_components.training.objectives.sources import Pixels
from aiprod_components.training.whole.footage import Span, names_of, spread
from aiprod_components.training.whole.sizes import Crop

KEPT_BYTES = 4 * 2**30  # of decoded frames
WINDOWS_A_SPAN = 4  # where not all spans fit: decoding a clip for each window would take longer than the step
HELD_OUT_SPANS = 16
MARGIN = 32  # pixels that a latent covers at half the sides

Frames = UInt8[Tensor, "T H W 3"]


class FrameReader:
    """Decodes all spans of a clip together, and keeps those that were used last."""

    def __init__(self, spans: Sequence[Span]) -> None:
        self._kept = ByteCache[str, Frames](KEPT_BYTES)
        self._siblings = defaultdict[str, list[Span]](list)
        for span in spans:
            self._siblings[span.digest].append(span)

    def frames(self, span: Span) -> Frames:
        if (known := self._kept.get(span.name)) is not None:
            return known
        siblings, length = self._siblings[span.digest], span.video.num_frames
        video = replace(span.video, num_frames=max(each.start for each in siblings) + length)
        with checked_again_on_failure(span.digest, default_cache() / "facts"):
            whole = torch.from_numpy(read_film(span.file, video))
        for each in siblings:
            frames = whole[each.start : each.start + length].clone()
            self._kept.put(each.name, frames, nbytes=frames.nbytes)
        return whole[span.start : span.start + length]


def resized(frames: Frames, *, height: int, width: int) -> Frames:
    scaled = F.interpolate(rearrange(frames, "t h w c -> t c h w"), size=(height, width), mode="bicubic", antialias=True)
    return rearrange(scaled, "t c h w -> t h w c").contiguous()


def halved(frames: Frames) -> Frames:
    """Return frames as stage 1 sees them."""
    return resized(frames, height=frames.shape[1] // 2, width=frames.shape[2] // 2)


@dataclass(frozen=True)
class CropSource:
    """Draws `rows` windows, mirrored at random. `half_share` of the batches are cut from clips at half their sides.

    A window that fills the frame has only one position, and a network would learn the blocks of a still scene by heart. So windows leave a
    margin to move in, except in `filling_share` of the batches.
    """

    reader: FrameReader
    trained: Sequence[Span]
    unseen: Sequence[Span]
    crop: Crop
    rows: int
    half_share: float = 0.0
    filling_share: float = 0.0

    def draw(self, number: int, rng: random.Random) -> Pixels:
        is_half, margin, spans = self._choose(number, rng)
        return torch.stack([self._window(span, rng, is_half=is_half, margin=margin) for span in spans])

    def name_clips(self, number: int, rng: random.Random) -> tuple[str, ...]:
        return names_of(self._choose(number, rng)[2])

    def _choose(self, number: int, rng: random.Random) -> tuple[bool, int, list[Span]]:
        is_half = rng.random() < self.half_share
        margin = 0 if rng.random() < self.filling_share else MARGIN
        return is_half, margin, rng.choices(self._pool(number), k=self.rows)

    def held_out(self) -> list[Pixels]:
        spans = spread([span for span in self.unseen if span.video.num_frames >= self._length], HELD_OUT_SPANS)
        return [self._window(span, random.Random(number), is_half=False, margin=0)[None] for number, span in enumerate(spans)]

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
        spans, first = self._shuffled, number * self.rows // WINDOWS_A_SPAN
        return spans if len(spans) <= self._pool_size else [spans[(first + index) % len(spans)] for index in range(self._pool_size)]

    @cached_property
    def _pool_size(self) -> int:
        return max(KEPT_BYTES // 2 // (3 * max(span.video.pixels for span in self._shuffled)), 1)

    def _window(self, span: Span, rng: random.Random, *, is_half: bool, margin: int) -> Frames:
        scale = 2 if is_half else 1
        height, width = (min(scale * self.crop.side, side - margin) for side in (span.video.height, span.video.width))
        first = rng.randint(0, span.video.num_frames - self._length)
        top = rng.randint(0, span.video.height - height)
        left = rng.randint(0, span.video.width - width)
        window = self.reader.frames(span)[first : first + self._length, top : top + height, left : left + width]
        window = window.flip(2) if rng.random() < 0.5 else window
        return halved(window) if is_half else window
