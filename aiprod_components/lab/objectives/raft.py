"""Train optical flow on the world's exact flow."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Literal

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Bool, Float
from pydantic import Field, PositiveFloat, PositiveInt
from torch import Tensor

from aiprod_components.lab.dataset import FIRST_HELD_OUT_SEED, FRAME_RATE, draw_seeds, scenes_of
from aiprod_components.lab.objective import BaseRecipe, Objective
from aiprod_components.lab.world.render import Clip, render
from aiprod_components.lab.world.scenes import CLIP_SECONDS, Scene, SceneMix
from aiprod_components.media.frames import to_unit
from aiprod_components.models.configs import RAFTConfig
from aiprod_components.models.raft import RAFT

HELD_OUT = 24
SHOWS_MOTION = ("dots", "checkerboard")  # stripes hide the part of their motion that is along them, plain ground all of it


class RAFTRecipe(BaseRecipe):
    component: Literal["raft"]
    model: RAFTConfig
    start_from: Literal["raft"] | None = None  # component whose weights are the initial ones
    mix: SceneMix
    size: PositiveInt
    crops: tuple[PositiveInt, ...]  # sides of the windows around things that are learned from, since most of a frame is ground
    num_frames: int = Field(ge=2)  # of a clip; neighbours are a pair
    frame_rates: tuple[PositiveFloat, ...]  # low ones have fast motion, from which matching is learned soonest
    batch: PositiveInt
    updates: PositiveInt
    decay: float = Field(gt=0, le=1)  # how much less the result of an update counts than that of the next
    noise: float = Field(ge=0)  # standard deviation of what is added to the frames, since videos are encoded with losses


class RAFTObjective(Objective[RAFTRecipe, RAFT]):
    def __init__(self, recipe: RAFTRecipe, *, output: Path) -> None:
        super().__init__(recipe, output=output)
        self.begin(RAFT(recipe.model), recipe.start_from)

    def loss(self, step: int) -> dict[str, Tensor]:
        """Things are a small part of a frame, so their mean error counts as much as that of the ground."""
        rng, recipe = self.rng(step), self.recipe
        self.model.train()
        scenes = scenes_of(draw_seeds(rng, recipe.batch), mix=recipe.mix)
        rate = rng.choice(recipe.frame_rates)
        clip = self._render(scenes, start=rng.uniform(0, CLIP_SECONDS - recipe.num_frames / rate), frame_rate=rate)
        clip = crop_clip(clip, scenes, rng, size=rng.choice(recipe.crops))
        frames = to_unit(clip.frames)
        frames = frames + recipe.noise * torch.randn(frames.shape, generator=torch.Generator().manual_seed(rng.getrandbits(62)))
        features = self.model.encode(rearrange(frames, "b c t h w -> (b t) c h w").to(self.device))
        features = rearrange(features, "(b t) c h w -> b t c h w", b=recipe.batch)
        firsts = rearrange(frames[:, :, :-1], "b c t h w -> (b t) c h w").to(self.device)
        things, ground = (part.to(self.device) for part in visible_motion(scenes, clip))
        true = rearrange(clip.flow, "b t xy h w -> (b t) xy h w").to(self.device)
        total = error = torch.zeros((), device=self.device)
        for state in self.model.states(features[:, :-1].flatten(0, 1), features[:, 1:].flatten(0, 1), firsts, updates=recipe.updates):
            distance = F.l1_loss(self.model.enlarge(state).float(), true, reduction="none").sum(dim=1)
            error = _mean(distance, things)
            total = recipe.decay * total + error + _mean(distance, ground)
        return {"loss": total, "error": error}

    def held_out(self) -> dict[str, Tensor]:
        """Return the end-point error on things of clips that training never sees."""
        scenes = scenes_of(range(FIRST_HELD_OUT_SEED, FIRST_HELD_OUT_SEED + HELD_OUT), mix=self.recipe.mix)
        clip = self._render(scenes, start=CLIP_SECONDS / 2, frame_rate=FRAME_RATE)
        frames = to_unit(clip.frames).to(self.device)
        flow = self.model.eval()(frames[:, :, 0], frames[:, :, 1]).float().cpu()
        return {"held_out_error": (flow - clip.flow[:, 0]).norm(dim=1)[clip.masks[:, 0].any(dim=1)].mean()}

    def _render(self, scenes: Sequence[Scene], *, start: float, frame_rate: float) -> Clip:
        size, frames = self.recipe.size, self.recipe.num_frames
        return render(scenes, num_frames=frames, height=size, width=size, frame_rate=frame_rate, start=start)


def visible_motion(scenes: Sequence[Scene], clip: Clip) -> tuple[Bool[Tensor, "N H W"], Bool[Tensor, "N H W"]]:
    """Return for every pair of frames the pixels of things, and those of ground whose motion can be seen."""
    things = clip.masks[:, :-1].any(dim=2)
    shown = torch.tensor([scene.camera == "static" or scene.pattern in SHOWS_MOTION for scene in scenes])
    return things.flatten(0, 1), (~things & rearrange(shown, "b -> b 1 1 1")).flatten(0, 1)


def crop_clip(clip: Clip, scenes: Sequence[Scene], rng: Random, *, size: int) -> Clip:
    """Cut a window of size x size pixels from each clip, with the middle of one of its things somewhere in it."""
    last = clip.frames.shape[3] - size
    middles = [rng.choice(places[: len(scene.things)]) for places, scene in zip(clip.positions[:, 0].tolist(), scenes, strict=True)]
    windows = [[min(max(round(at - rng.uniform(0, size)), 0), last) for at in middle] for middle in middles]

    def cut(pixels: Tensor, height: int) -> Tensor:
        """Cut every clip; `height` is the dimension of a clip that has the rows."""
        parts = [part.narrow(height, y, size).narrow(height + 1, x, size) for part, (x, y) in zip(pixels, windows, strict=True)]
        return torch.stack(parts)

    return replace(clip, frames=cut(clip.frames, 1), masks=cut(clip.masks, 2), flow=cut(clip.flow, 2), depth=cut(clip.depth, 1))


def _mean(distance: Float[Tensor, "N H W"], part: Bool[Tensor, "N H W"]) -> Tensor:
    return (distance * part).sum() / part.sum().clamp(min=1)
