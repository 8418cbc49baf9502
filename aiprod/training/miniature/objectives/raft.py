"""Train the miniature's optical flow network (RAFT) on synthetic clips, whose true flow is known exactly.

There are two kinds of clips. "Scenes" show the miniature's usual shapes. "Layers" are random textures that move over
each other, and prepare the network for real videos.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from random import Random
from typing import Literal

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Bool, Float
from pydantic import Field, PositiveFloat, PositiveInt
from torch import Tensor

from aiprod.training.miniature.dataset import FIRST_HELD_OUT_SEED, FRAME_RATE, draw_seeds, scenes_from_seeds
from aiprod.training.miniature.workspace import workspace_in
from aiprod.training.miniature.world.layers import LayeredClip, LayeredWorld
from aiprod.training.miniature.world.render import Clip, render
from aiprod.training.miniature.world.scenes import CLIP_SECONDS, Scene, SceneMix
from aiprod.training.objectives.base import BaseRecipe, Objective
from aiprod_components.files.written_values import Strict
from aiprod_components.media.frames import to_unit
from aiprod_components.models.configs import RAFTConfig
from aiprod_components.models.flow.raft import RAFT, STRIDE

HELD_OUT_CLIPS = 24  # number of validation clips
# The backgrounds whose motion is visible in every direction. Stripes are not among them: motion along a stripe is invisible.
PATTERNS_SHOWING_MOTION = ("dots", "checkerboard")


class Layers(Strict):
    """Configures the clips of moving textured layers. Each training step has `batch` such clips, in addition to the scenes."""

    batch: PositiveInt
    textures: PositiveInt  # number of random textures that the layers are drawn from
    top_speed: PositiveFloat  # pixels per frame
    weight: PositiveFloat  # loss = error on the scenes' objects + error on their background + weight * error on these clips


class RAFTRecipe(BaseRecipe):
    """Configures the training of RAFT."""

    component: Literal["raft"]
    model: RAFTConfig
    start_from: Literal["raft"] | None = None  # component whose weights are the initial ones
    mix: SceneMix  # the distribution that scenes are drawn from
    size: PositiveInt  # height and width at which scenes are rendered, in pixels
    # Each step picks one of these side lengths, and crops its scenes around an object, because most of a frame is background.
    crops: tuple[PositiveInt, ...]
    num_frames: int = Field(ge=2)  # frames per clip; every two consecutive frames are a training pair
    # Each step picks one of these frame rates. A low rate gives large motion between frames, from which RAFT learns fastest.
    frame_rates: tuple[PositiveFloat, ...]
    batch: PositiveInt
    updates: PositiveInt  # iterations of RAFT's update operator, each of which gives a better estimate of the flow
    # The flow of the first `coarse_updates` iterations is upsampled bilinearly, which is faster than RAFT's learned upsampling.
    coarse_updates: int = Field(default=0, ge=0)
    decay: float = Field(gt=0, le=1)  # loss weight of each update's result, relative to that of the next
    noise: float = Field(ge=0)  # standard deviation of the noise added to frames, since real videos are lossy
    layers: Layers | None = None


class RAFTObjective(Objective[RAFTRecipe, RAFT]):
    """Trains RAFT. The loss includes the estimate after every update, not only the last estimate."""

    def __init__(self, recipe: RAFTRecipe, *, output: Path) -> None:
        super().__init__(recipe, workspace_in(output))
        self.set_model(RAFT(recipe.model), recipe.start_from)

    def loss(self, step: int) -> dict[str, Tensor]:
        """Return the L1 error of the flow. Objects are a small part of a frame, so they get as much weight as the background."""
        rng = self.rng(step)
        recipe = self.recipe
        self.model.train()
        scenes = scenes_from_seeds(draw_seeds(rng, recipe.batch), mix=recipe.mix)
        rate = rng.choice(recipe.frame_rates)
        clip = self._render(scenes, start=rng.uniform(0, CLIP_SECONDS - recipe.num_frames / rate), frame_rate=rate)
        size = rng.choice(recipe.crops)
        clip = crop_clip(clip, scenes, rng, size=size)
        layered = self._render_layers(rng, size=size)
        frames = torch.stack([*to_unit(clip.frames), *(each.frames for each in layered)])
        noise = recipe.noise * torch.tensor([1.0] * len(scenes) + [2 * rng.random() ** 2 for _ in layered]).view(-1, 1, 1, 1, 1)
        frames = frames + noise * torch.randn(frames.shape, generator=torch.Generator().manual_seed(rng.getrandbits(62)))
        true = torch.cat([*clip.flow, *(each.flow for each in layered)]).to(self.device)
        things, ground = (part.to(self.device) for part in visible_motion(scenes, clip))
        total = torch.zeros((), device=self.device)
        figures = dict[str, Tensor]()
        for flow in self._estimates(frames.to(self.device)):
            distance = F.l1_loss(flow.float(), true, reduction="none").sum(dim=1)
            of_scenes = distance[: len(things)]
            of_layers = distance[len(things) :]
            figures["error"] = _mean(of_scenes, things)
            total = recipe.decay * total + figures["error"] + _mean(of_scenes, ground)
            if recipe.layers is not None:
                figures["layers_error"] = of_layers.mean()
                total = total + recipe.layers.weight * figures["layers_error"]
        return {"loss": total, **figures}

    def _estimates(self, frames: Float[Tensor, "B 3 T H W"]) -> Iterator[Float[Tensor, "N 2 H W"]]:
        """Yield the flow between neighbouring frames after each update."""
        features = self.model.encode(rearrange(frames, "b c t h w -> (b t) c h w").contiguous(memory_format=torch.channels_last))
        features = rearrange(features, "(b t) c h w -> b t c h w", b=len(frames))
        firsts = rearrange(frames[:, :, :-1], "b c t h w -> (b t) c h w").contiguous(memory_format=torch.channels_last)
        states = self.model.states(features[:, :-1].flatten(0, 1), features[:, 1:].flatten(0, 1), firsts, updates=self.recipe.updates)
        for number, state in enumerate(states):
            is_coarse = number < self.recipe.coarse_updates
            yield F.interpolate(STRIDE * state.flow, scale_factor=STRIDE, mode="bilinear") if is_coarse else self.model.enlarge(state)

    def held_out(self) -> dict[str, Tensor]:
        """Return the end-point error on things of clips that training never sees, and on layers with textures that it never sees."""
        scenes = scenes_from_seeds(range(FIRST_HELD_OUT_SEED, FIRST_HELD_OUT_SEED + HELD_OUT_CLIPS), mix=self.recipe.mix)
        clip = self._render(scenes, start=CLIP_SECONDS / 2, frame_rate=FRAME_RATE)
        figures = {"held_out_error": self._errors(to_unit(clip.frames), clip.flow[:, 0])[clip.masks[:, 0].any(dim=1)].mean()}
        if (layers := self.recipe.layers) is not None:
            rng = Random(FIRST_HELD_OUT_SEED)
            world = LayeredWorld(rng, textures=HELD_OUT_CLIPS, top_speed=layers.top_speed)
            clips = [world.render(rng, num_frames=2, size=self.recipe.size) for _ in range(HELD_OUT_CLIPS)]
            frames = torch.stack([each.frames for each in clips])
            flow = torch.cat([each.flow for each in clips])
            figures["held_out_layers_error"] = self._errors(frames, flow).mean()
        return figures

    def _errors(self, frames: Float[Tensor, "B 3 T H W"], true: Float[Tensor, "B 2 H W"]) -> Float[Tensor, "B H W"]:
        frames = frames.to(self.device)
        return (self.model.eval()(frames[:, :, 0], frames[:, :, 1]).float().cpu() - true).norm(dim=1)

    def _render_layers(self, rng: Random, *, size: int) -> list[LayeredClip]:
        count = 0 if self.recipe.layers is None else self.recipe.layers.batch
        return [self._layered_world.render(rng, num_frames=self.recipe.num_frames, size=size) for _ in range(count)]

    @cached_property
    def _layered_world(self) -> LayeredWorld:
        layers = self.recipe.layers
        assert layers is not None, "only a recipe with layers renders them"
        return LayeredWorld(Random(self.recipe.seed), textures=layers.textures, top_speed=layers.top_speed)

    def _render(self, scenes: Sequence[Scene], *, start: float, frame_rate: float) -> Clip:
        size, frames = self.recipe.size, self.recipe.num_frames
        return render(scenes, num_frames=frames, height=size, width=size, frame_rate=frame_rate, start=start)


def visible_motion(scenes: Sequence[Scene], clip: Clip) -> tuple[Bool[Tensor, "N H W"], Bool[Tensor, "N H W"]]:
    """Return for every pair of frames the pixels of things, and those of ground whose motion can be seen."""
    things = clip.masks[:, :-1].any(dim=2)
    shown = torch.tensor([scene.camera == "static" or scene.pattern in PATTERNS_SHOWING_MOTION for scene in scenes])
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
