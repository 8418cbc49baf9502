"""Train the miniature's latent upsamplers on pairs of latents: the same synthetic clip at two sizes or frame rates."""

import random
from pathlib import Path
from typing import Literal, Self

from pydantic import PositiveFloat, PositiveInt, model_validator

from aiprod.training.miniature.dataset import FRAME_RATE
from aiprod.training.miniature.latent_cache import ClipSet, load_or_encode
from aiprod.training.miniature.workspace import workspace_in
from aiprod.training.miniature.world.scenes import SceneMix
from aiprod.training.objectives.sources import Pair
from aiprod.training.objectives.upsampler import UpsamplerObjective, UpsamplerRecipe
from aiprod_components.files.written_values import Strict
from aiprod_components.models.aiprod_v2.upsampler import UpsamplerConfig
from aiprod_components.values import LatentGrid, VideoShape


class Clips(Strict):
    """Specifies `count` synthetic clips of `size` x `size` pixels. Clip k shows the scene with the random seed k."""

    size: PositiveInt
    num_frames: PositiveInt
    count: PositiveInt
    frame_rate: PositiveFloat = FRAME_RATE

    def grid(self, config: UpsamplerConfig) -> tuple[int, int, int]:
        """Return the latents' frames, height and width."""
        shape = VideoShape(self.num_frames, self.size, self.size, self.frame_rate)
        compression = LatentGrid(time=4, space=16, channels=config.latent_channels)  # of the miniature's VAE
        _, *grid = compression.shape_of(shape)  # without the channels
        return grid[0], grid[1], grid[2]


class _PairRecipe(UpsamplerRecipe):
    """Holds the fields that `DoublingRecipe` and `ResamplerRecipe` share."""

    cache: str  # folder of the cached latents
    mix: SceneMix  # the probabilities of the kinds of scene
    batch: PositiveInt


class DoublingRecipe(_PairRecipe):
    """Configures the upsampler between the two stages, which doubles the height and width."""

    component: Literal["upsampler"]
    num_frames: PositiveInt
    half_size: PositiveInt  # height and width of the input clips, in pixels; the targets have twice that
    # Input clip k and target clip k form a pair. If the two counts differ, the smaller count is the number of pairs.
    half_count: PositiveInt  # number of cached input clips
    full_count: PositiveInt  # number of cached target clips

    @property
    def low(self) -> Clips:
        """The upsampler's input clips."""
        return Clips(size=self.half_size, num_frames=self.num_frames, count=self.half_count)

    @property
    def high(self) -> Clips:
        """The upsampler's target clips."""
        return Clips(size=2 * self.half_size, num_frames=self.num_frames, count=self.full_count)


class ResamplerRecipe(_PairRecipe):
    """Configures an upsampler by another factor in space or time. `model` must turn the size of `low` into that of `high`."""

    component: Literal["temporal_upsampler", "upsampler_3_2", "upsampler_3_4", "upsampler_4_1"]
    low: Clips
    high: Clips

    @model_validator(mode="after")
    def _leads_from_low_to_high(self) -> Self:
        made = self.model.size_of(*self.low.grid(self.model))
        asked = self.high.grid(self.model)
        if made != asked:
            raise ValueError(f"model turns the latents of low into (frames, height, width) {made}, but high has {asked}; change high")
        if (self.low.num_frames - 1) / self.low.frame_rate != (self.high.num_frames - 1) / self.high.frame_rate:
            raise ValueError("low and high must have the same duration; change num_frames or frame_rate of high")
        return self


class PairSource:
    """Draws the same rows from two caches."""

    def __init__(self, recipe: DoublingRecipe | ResamplerRecipe, *, weights: Path) -> None:
        self.batch = recipe.batch
        sets = (ClipSet(c.size, c.num_frames, c.count, recipe.mix, frame_rate=c.frame_rate) for c in (recipe.low, recipe.high))
        self.low, self.high = (load_or_encode(Path(recipe.cache), clips, weights=weights, device=recipe.device) for clips in sets)

    def draw(self, number: int, rng: random.Random) -> Pair:
        rows = [rng.randrange(min(len(self.low), len(self.high))) for _ in range(self.batch)]
        return Pair(self.low[rows].float(), self.high[rows].float())

    def held_out(self) -> list[Pair]:
        return []  # the quality report measures upsamplers on new scenes


def upsampler_objective(recipe: DoublingRecipe | ResamplerRecipe, *, output: Path) -> UpsamplerObjective:
    return UpsamplerObjective(recipe, workspace_in(output), PairSource(recipe, weights=output))
