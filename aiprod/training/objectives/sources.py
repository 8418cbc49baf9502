"""Define the protocols by which objectives get their batches.

The user's footage is one source (`pretrain/sources.py`), and the miniature's synthetic scenes are another.
"""

import random
from collections.abc import Sequence
from functools import cached_property
from typing import NamedTuple, Protocol, TypeVar, runtime_checkable

from jaxtyping import Float, UInt8
from torch import Tensor

from aiprod_components.values import VideoShape

T_co = TypeVar("T_co", covariant=True)

Pixels = UInt8[Tensor, "B T H W 3"]
Waveforms = Float[Tensor, "B 2 N"]  # stereo waveforms


class Source(Protocol[T_co]):
    """Gives an objective its batches."""

    def draw(self, number: int, rng: random.Random) -> T_co:
        """Return the batch with this number. It depends only on the number and `rng`, so a resumed run draws the same batches."""
        ...

    def held_out(self) -> Sequence[T_co]:
        """Return the validation batches, which `draw` never returns. They are the same on every call."""
        ...


@runtime_checkable
class NamingSource(Protocol):
    """Names the files of a batch, for warnings."""

    def name_clips(self, number: int, rng: random.Random) -> tuple[str, ...]:
        """Return the names of the clips in the batch that `draw` returns for the same arguments, without reading the clips."""
        ...


class Pair(NamedTuple):
    """Holds the latents of the same clips at a low and at a high size or frame rate."""

    low: Float[Tensor, "B C t h w"]
    high: Float[Tensor, "B C T H W"]


class Clips(Protocol):
    """Provides a batch of encoded clips of one shape, for a backbone."""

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
