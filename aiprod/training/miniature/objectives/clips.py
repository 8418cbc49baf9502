"""Provide the batches of synthetic clips on which the denoiser and the refiner of the miniature (the demo model) are trained.

The clips show simple moving shapes, such as balls. A batch offers their cached latents, captions, keyframes, audio, and
control videos such as depth maps.
"""

import random
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path

import torch
from jaxtyping import Float
from pydantic import Field, NonNegativeInt, PositiveFloat, PositiveInt
from torch import Tensor

from aiprod.training.miniature.dataset import FIRST_HELD_OUT_SEED, FRAME_RATE, render_frames_at, scenes_from_seeds
from aiprod.training.miniature.latent_cache import ClipSet, load_or_encode
from aiprod.training.miniature.objectives.audio import random_audio, render_waveforms
from aiprod.training.miniature.world.audio import bounces_in
from aiprod.training.miniature.world.captions import write_caption
from aiprod.training.miniature.world.grammar import LANGUAGES
from aiprod.training.miniature.world.scenes import MOTIONS, Scene, SceneMix
from aiprod.training.objectives.sources import Pixels, Waveforms
from aiprod_components.files.written_values import Strict
from aiprod_components.media.frames import to_unit
from aiprod_components.models.aiprod_v2.video_vae import VideoVAE, VideoVAEConfig
from aiprod_components.models.checkpoint import load_model
from aiprod_components.values import LatentGrid, VideoShape

GRID = LatentGrid(time=4, space=16, channels=64)  # the compression of the miniature's VAE
# The motions that can be seen on every shape. Spinning is left out, because a spinning ball looks still.
MOTIONS_OF_ANY_SHAPE = [motion for motion in MOTIONS if motion != "spins"]


class CachedClips(Strict):
    """Configures one kind of batch: `batch` clips of one size, drawn from `count` cached clips."""

    size: PositiveInt  # height and width, in pixels
    num_frames: PositiveInt
    count: PositiveInt
    batch: PositiveInt
    weight: PositiveFloat  # each step draws a kind of batch in proportion to this weight
    mix: SceneMix = SceneMix()
    shown: PositiveInt | None = None  # train on only the first `shown` frames; the VAE is causal, so their latents stay valid
    half: NonNegativeInt = 0  # number of clips that are also cached at half resolution, as the refiner's inputs

    @property
    def video(self) -> VideoShape:
        return VideoShape(self.shown or self.num_frames, self.size, self.size, FRAME_RATE)

    def cached(self, *, downscale: int = 1, control: str | None = None) -> ClipSet:
        """Describe the clips whose latents are cached, with height and width divided by `downscale`.

        `control` names a kind of control video, such as depth maps, to take instead of the clips themselves.
        """
        return ClipSet(self.size // downscale, self.num_frames, self.count, self.mix, control)


class Captions(Strict):
    """Configures how captions are written. All captions of a batch have the same language."""

    english_share: float = Field(ge=0, le=1)  # fraction of the batches in English
    dropout: float = Field(ge=0, le=1)  # fraction of the clips with an empty caption
    # Each caption draws a probability between 0 and this value, and omits attributes of the scene with that probability.
    attribute_drop: float = Field(ge=0, le=1)
    # Fraction of the captions that state a random motion instead of the true one. They teach a model that is given a
    # control video to take the motion from that video.
    other_motion: float = Field(default=0, ge=0, le=1)
    # Fraction of the captions that omit the camera move, so that a LoRA learns to make the move without being prompted.
    no_camera: float = Field(default=0, ge=0, le=1)

    def write(self, scenes: list[Scene], rng: random.Random) -> list[str]:
        # One language per batch, since captions in one writing system have similar lengths and need little padding.
        language = "en" if rng.random() < self.english_share else rng.choice(LANGUAGES)
        return [self._caption(scene, language, rng) for scene in scenes]

    def _caption(self, scene: Scene, language: str, rng: random.Random) -> str:
        if rng.random() < self.dropout:
            return ""
        if self.other_motion and rng.random() < self.other_motion:
            scene = replace(scene, things=tuple(replace(thing, motion=rng.choice(MOTIONS_OF_ANY_SHAPE)) for thing in scene.things))
        if self.no_camera and rng.random() < self.no_camera:
            scene = replace(scene, camera="static")
        return write_caption(scene, language=language, rng=rng, drop=rng.random() * self.attribute_drop).text


@dataclass(frozen=True)
class Batch:
    """Holds the rendered clips of a step. Their seeds are their `rows` in the caches."""

    source: "ClipSource"
    kind: CachedClips
    rows: list[int]

    @property
    def video(self) -> VideoShape:
        return self.kind.video

    @cached_property
    def scenes(self) -> list[Scene]:
        return scenes_from_seeds(self.rows, mix=self.kind.mix)

    @cached_property
    def latents(self) -> Float[Tensor, "B C T H W"]:
        return self._latents_of(self.kind.cached())

    def captions(self, rng: random.Random) -> list[str]:
        return self.source.captions.write(self.scenes, rng)

    def halved(self) -> Float[Tensor, "B C T h w"]:
        return self._latents_of(replace(self.kind.cached(downscale=2), count=self.kind.half))

    def first_frames(self) -> Float[Tensor, "B C 1 H W"]:
        return self._still(0)

    def keyframes(self, count: int, rng: random.Random) -> dict[int, Float[Tensor, "B C 1 H W"]]:
        return {frame: self._still(frame) for frame in sorted(rng.sample(range(1, self.video.num_frames), count))}

    def control(self, name: str, *, downscale: int) -> Float[Tensor, "B C T h w"]:
        return self._latents_of(self.kind.cached(control=name, downscale=downscale))

    def waveforms(self, rng: random.Random, *, seconds: float, rate: int) -> Waveforms:
        waveforms = render_waveforms(self.scenes, seconds=seconds, rate=rate)
        for row, scene in enumerate(self.scenes):
            if self.source.other_hits and rng.random() < self.source.other_hits:
                hits = [time for time, _ in bounces_in(scene, num_frames=self.video.num_frames, frame_rate=self.video.frame_rate)]
                waveforms[row] = random_audio(rng, seconds=seconds, rate=rate, hits=hits)
        return waveforms

    def _still(self, frame: int) -> Float[Tensor, "B C 1 H W"]:
        return self.source.encode(render_frames_at(self.scenes, frames=[frame], size=self.kind.size))

    def _latents_of(self, clips: ClipSet) -> Float[Tensor, "B C T H W"]:
        """Read the rows from a cache, or encode those of held-out clips."""
        is_held_out = self.rows[0] >= FIRST_HELD_OUT_SEED
        latents = self.source.encode(clips.render(self.rows)) if is_held_out else self.source.open(clips)[self.rows]
        return latents[:, :, : GRID.shape_of(self.video)[1]].float()


@dataclass
class ClipSource:
    """Draws batches of the rendered world. `weights` is the folder of the VAE that the caches depend on.

    `bouncing` is the fraction of clips that are drawn among those with bounces, and `other_hits` the fraction in which something
    else is heard at each bounce.
    """

    clips: list[CachedClips]
    captions: Captions
    cache: Path
    weights: Path
    device: str
    bouncing: float = 0.0
    other_hits: float = 0.0
    held_out_clips: int | None = None  # None: as many as a batch of the first kind

    def __post_init__(self) -> None:
        self._opened: dict[ClipSet, Float[Tensor, "N C T H W"]] = {}
        self._vae = load_vae(self.weights, device=torch.device(self.device))
        self._bouncing = {kind: _bouncing(kind) for kind in self.clips if self.bouncing}

    def open(self, clips: ClipSet) -> Float[Tensor, "N C T H W"]:
        """Read latents, or create them."""
        if clips not in self._opened:
            self._opened[clips] = load_or_encode(self.cache, clips, weights=self.weights, device=self.device)
        return self._opened[clips]

    @torch.no_grad()
    def encode(self, pixels: Pixels) -> Float[Tensor, "B C t h w"]:
        return self._vae.encode(to_unit(pixels).to(self.device)).float().cpu()

    def draw(self, number: int, rng: random.Random) -> Batch:
        kind = rng.choices(self.clips, weights=[clips.weight for clips in self.clips])[0]
        rows = [rng.randrange(kind.count) for _ in range(kind.batch)]
        if self.bouncing:
            rows = [rng.choice(self._bouncing[kind]) if rng.random() < self.bouncing else row for row in rows]
        return Batch(self, kind, rows)

    def held_out(self) -> list[Batch]:
        return self._unseen

    @cached_property
    def _unseen(self) -> list[Batch]:
        count = self.held_out_clips or self.clips[0].batch
        return [Batch(self, self.clips[0], list(range(FIRST_HELD_OUT_SEED, FIRST_HELD_OUT_SEED + count)))]


def _bouncing(kind: CachedClips) -> list[int]:
    scenes = scenes_from_seeds(range(kind.count), mix=kind.mix)
    return [row for row, scene in enumerate(scenes) if any(thing.motion == "bounces" for thing in scene.things)]


def load_vae(weights: Path, *, device: torch.device) -> VideoVAE:
    return load_model(VideoVAE, VideoVAEConfig, weights / "vae").to(device)
