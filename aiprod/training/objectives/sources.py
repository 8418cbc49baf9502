"""Define the protocols by which a training objective (a network with its loss) gets its batches.

One implementation reads the user's clips (`pretrain/sources.py`). Another renders the synthetic scenes of the demo model.
"""

import random
from collections.abc import Sequence
from functools import cached_property
from typing import NamedTuple, Protocol, runtime_checkable

from jaxtyping import Float, UInt8
from torch import Tensor

from aiprod_components.values import VideoShape

Pixels = UInt8[Tensor, "B T H W 3"]
Waveforms = Float[Tensor, "B 2 N"]  # stereo waveforms


class Source[T](Protocol):
    """Gives an objective its batches."""

    def draw(self, number: int, rng: random.Random) -> T:
        """Return the training batch with this number.

        The batch depends only on `number` and `rng`, so a resumed run draws the same batches.
        """
        ...

    def held_out(self) -> Sequence[T]:
        """Return the validation batches, which `draw` never returns. They are the same on every call."""
        ...


@runtime_checkable
class NamingSource(Protocol):
    """A source that can also say which clips are in a batch, so that a warning about the batch can name them."""

    def name_clips(self, number: int, rng: random.Random) -> tuple[str, ...]:
        """Return the names of the clips in the batch that `draw` returns for the same arguments, without reading the clips."""
        ...


class Pair(NamedTuple):
    """Holds the latents of the same clips twice: at a low and at a high resolution, or at a low and at a high frame rate."""

    low: Float[Tensor, "B C t h w"]
    high: Float[Tensor, "B C T H W"]


class Clips(Protocol):
    """Provides a batch of encoded clips, for training the denoiser's transformer. All clips have the shape `video`."""

    @property
    def video(self) -> VideoShape: ...

    @cached_property
    def latents(self) -> Float[Tensor, "B C T H W"]: ...

    def captions(self, rng: random.Random) -> list[str]:
        """Return a caption for each clip. Some are empty (caption dropout), which classifier-free guidance needs."""
        ...

    def halved(self) -> Float[Tensor, "B C T h w"]:
        """Return the latents of the clips at half resolution."""
        ...

    def first_frames(self) -> Float[Tensor, "B C 1 H W"]: ...

    def keyframes(self, count: int, rng: random.Random) -> dict[int, Float[Tensor, "B C 1 H W"]]:
        """Return up to `count` frames after the first, by frame index, each encoded as a still image."""
        ...

    def control(self, name: str, *, downscale: int) -> Float[Tensor, "B C T h w"]:
        """Return the latents of the clips' control videos, such as their edges."""
        ...

    def waveforms(self, rng: random.Random, *, seconds: float, rate: int) -> Waveforms:
        """Return the first `seconds` of each clip's audio, at the sample rate `rate`."""
        ...
