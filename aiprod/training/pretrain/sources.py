"""Provide the batches for pretraining on the user's footage.

The backbones (the denoising networks) train on cached latents. The upsampler trains on pairs: the latents of the same
pixels at half and at full resolution. A span is a piece of a clip that is one training example.
"""

import random
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import accumulate

import torch
from jaxtyping import Float
from torch import Tensor

from aiprod.training.objectives.sources import Pair, Pixels, Waveforms
from aiprod.training.pretrain.audio import AudioStore
from aiprod.training.pretrain.encoded import FULL_VIEW, HALF_VIEW, Encoded, LatentStore, keyframe_numbers
from aiprod.training.pretrain.footage import Span, names_of
from aiprod.training.pretrain.pixels import CropSource, half_resolution
from aiprod_components.media.frames import to_unit
from aiprod_components.models.aiprod_v2.video_vae import VideoVAE
from aiprod_components.values import VideoShape


@dataclass(frozen=True)
class Stores:
    """Holds the caches of the spans' latents and audio."""

    latents: LatentStore
    audio: AudioStore


@dataclass(frozen=True)
class SpanBatch:
    """A batch of spans of one length, read from the caches. `Clips` in `objectives/sources.py` documents the methods.

    A span is cached in several versions, and `view` names the version to train on. `HALF_VIEW` and `FULL_VIEW` are the two
    resolutions. A camera LoRA's name selects the version in which that LoRA's camera move is simulated.
    `dropout` is the probability that a caption is replaced by an empty one.
    """

    stores: Stores
    view: str
    spans: Sequence[Span]
    dropout: float = 0.0

    @property
    def video(self) -> VideoShape:
        video = self.spans[0].video
        divisor = 1 if self.view == FULL_VIEW else 2  # all other views have half the resolution
        return replace(video, height=video.height // divisor, width=video.width // divisor)

    @cached_property
    def latents(self) -> Float[Tensor, "B C T H W"]:
        return torch.stack([each.latents for each in self._encoded])

    def captions(self, rng: random.Random) -> list[str]:
        return ["" if rng.random() < self.dropout else rng.choice(span.captions) for span in self.spans]

    def halved(self) -> Float[Tensor, "B C T h w"]:
        return self._latents_in_view(HALF_VIEW)

    def first_frames(self) -> Float[Tensor, "B C 1 H W"]:
        return self.latents[:, :, :1]  # the VAE is causal, so the first latent frame encodes the first frame alone

    def keyframes(self, count: int, rng: random.Random) -> dict[int, Float[Tensor, "B C 1 H W"]]:
        numbers = keyframe_numbers(self.video.num_frames)
        stills = torch.stack([each.stills for each in self._encoded if each.stills is not None])
        return {numbers[index]: stills[:, index] for index in sorted(rng.sample(range(len(numbers)), min(count, len(numbers))))}

    def control(self, name: str, *, downscale: int) -> Float[Tensor, "B C T h w"]:
        assert downscale == 1 and self.view == HALF_VIEW, "controls are kept at the size of stage 1"
        return self._latents_in_view(name)

    def waveforms(self, rng: random.Random, *, seconds: float, rate: int) -> Waveforms:
        assert rate == self.stores.audio.rate
        return torch.stack([self.stores.audio.read(span, seconds=seconds) for span in self.spans])

    @cached_property
    def _encoded(self) -> list[Encoded]:
        return [self.stores.latents.read(self.view, span) for span in self.spans]

    def _latents_in_view(self, view: str) -> Tensor:
        return torch.stack([self.stores.latents.read(view, span).latents for span in self.spans])


class SpanPool:
    """Draws batches of `rows` spans in one view.

    A span counts by the inverse root of how many have its caption, so that a long scene does not crowd out short ones.
    """

    def __init__(self, view: str, spans: Sequence[Span], *, rows: int) -> None:
        self.view = view
        self._rows = rows
        alike = Counter(span.captions for span in spans)
        by_length = defaultdict[int, list[Span]](list)
        for span in spans:
            by_length[span.video.num_frames].append(span)
        self._buckets = [(own, list(accumulate(alike[span.captions] ** -0.5 for span in own))) for own in by_length.values()]

    def draw(self, rng: random.Random) -> list[Span]:
        spans, sums = rng.choices(self._buckets, weights=[sums[-1] for _, sums in self._buckets])[0]
        return rng.choices(spans, cum_weights=sums, k=self._rows)


@dataclass(frozen=True)
class SpanSource:
    """Draws each batch from one of the `pools`, by their weights. Held-out spans are in the view of the first.

    The `accumulation` batches of a step share their pool, or all workers would wait for the one that has drawn the full size.
    """

    stores: Stores
    pools: Sequence[tuple[SpanPool, float]]
    unseen: Sequence[Span]
    dropout: float
    accumulation: int = 1

    def draw(self, number: int, rng: random.Random) -> SpanBatch:
        of_step = rng if self.accumulation == 1 or len(self.pools) == 1 else random.Random(f"pool {number // self.accumulation}")
        pool, _ = of_step.choices(self.pools, weights=[weight for _, weight in self.pools])[0]
        return SpanBatch(self.stores, pool.view, pool.draw(rng), self.dropout)

    def name_clips(self, number: int, rng: random.Random) -> tuple[str, ...]:
        return names_of(self.draw(number, rng).spans)

    def held_out(self) -> list[SpanBatch]:
        return [SpanBatch(self.stores, self.pools[0][0].view, [span]) for span in self.unseen]


@dataclass(frozen=True)
class PairSource:
    """Encodes random windows at two sizes: a small GPU has no memory for the steps of whole spans."""

    crops: CropSource
    vae: VideoVAE
    device: torch.device

    def draw(self, number: int, rng: random.Random) -> Pair:
        return self._pair(self.crops.draw(number, rng))

    def name_clips(self, number: int, rng: random.Random) -> tuple[str, ...]:
        return self.crops.name_clips(number, rng)

    def held_out(self) -> list[Pair]:
        return [self._pair(pixels) for pixels in self.crops.held_out()]

    @torch.no_grad()
    def _pair(self, pixels: Pixels) -> Pair:
        small = torch.stack([half_resolution(frames) for frames in pixels])
        return Pair(*(self.vae.encode(to_unit(each.to(self.device))).float() for each in (small, pixels)))
