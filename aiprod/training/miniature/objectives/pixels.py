"""Train the miniature's VAE and its preview network (latents to rough frames) on rendered, synthetic clips."""

import random
from dataclasses import dataclass
from pathlib import Path

from pydantic import Field, PositiveInt

from aiprod.training.miniature.dataset import draw_seeds, render_clips, render_crops, scenes_from_seeds
from aiprod.training.miniature.workspace import workspace_in
from aiprod.training.miniature.world.scenes import SceneMix
from aiprod.training.objectives.preview import PreviewObjective, PreviewRecipe
from aiprod.training.objectives.sources import Pixels
from aiprod.training.objectives.vae import VAEObjective, VAERecipe
from aiprod_components.files.written_values import Strict


class ClipShape(Strict):
    """Configures one shape of training batch.

    Each batch gets a random shape, with a probability in proportion to the shape's weight. That weight changes
    linearly from `weight` at the start of the run to `final_weight` at its end.
    """

    batch: PositiveInt  # clips per batch
    num_frames: PositiveInt
    size: PositiveInt  # height and width at which the scene is rendered, in pixels
    crop: PositiveInt | None = None  # side of a square crop around an object, in pixels; None for the whole frame
    weight: float = Field(ge=0)
    final_weight: float = Field(ge=0)


class WeightedMix(Strict):
    """Configures one kind of scene, which is drawn in proportion to `weight`."""

    mix: SceneMix
    weight: float = Field(ge=0)


class RenderedVAERecipe(VAERecipe):
    """Adds the shapes of batches and the kinds of scene to the VAE's recipe."""

    clips: list[ClipShape]
    mixes: list[WeightedMix]


@dataclass(frozen=True)
class CropSource:
    """Renders the VAE's training batches: crops of new random scenes."""

    recipe: RenderedVAERecipe

    def draw(self, number: int, rng: random.Random) -> Pixels:
        """Render a batch. `number` is the batch's index in the whole run."""
        recipe = self.recipe
        progress = min(number / recipe.batches, 1.0)
        shape_weights = [each.weight + progress * (each.final_weight - each.weight) for each in recipe.clips]
        shape = rng.choices(recipe.clips, weights=shape_weights)[0]
        # Each clip of the batch gets its own kind of scene and its own seed.
        scene_kinds = rng.choices(recipe.mixes, weights=[kind.weight for kind in recipe.mixes], k=shape.batch)
        kinds_and_seeds = zip(scene_kinds, draw_seeds(rng, shape.batch), strict=True)
        scenes = [scene for kind, seed in kinds_and_seeds for scene in scenes_from_seeds([seed], mix=kind.mix)]
        return render_crops(scenes, num_frames=shape.num_frames, size=shape.size, crop=shape.crop or shape.size)

    def held_out(self) -> list[Pixels]:
        return []  # no scene is drawn twice


def vae_objective(recipe: RenderedVAERecipe, *, output: Path) -> VAEObjective:
    return VAEObjective(recipe, workspace_in(output), CropSource(recipe))


class PreviewClips(Strict):
    """Selects the clips of the first `count` seeds, at one size."""

    size: PositiveInt
    num_frames: PositiveInt
    count: PositiveInt


class RenderedPreviewRecipe(PreviewRecipe):
    clips: list[PreviewClips]
    mix: SceneMix


class PreviewSource:
    """Gives each clip of a recipe as a batch of its own."""

    def __init__(self, recipe: RenderedPreviewRecipe) -> None:
        self.mix = recipe.mix
        self.clips = [(kind, seed) for kind in recipe.clips for seed in range(kind.count)]

    def draw(self, number: int, rng: random.Random) -> Pixels:
        kind, seed = self.clips[number]
        return render_clips(scenes_from_seeds([seed], mix=self.mix), num_frames=kind.num_frames, size=kind.size)

    def held_out(self) -> list[Pixels]:
        return []


def preview_objective(recipe: RenderedPreviewRecipe, *, output: Path) -> PreviewObjective:
    source = PreviewSource(recipe)
    return PreviewObjective(recipe, workspace_in(output), source, batches=len(source.clips))
