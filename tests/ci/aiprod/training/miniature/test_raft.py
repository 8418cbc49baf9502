"""Optical flow is learned from what can be seen of the world's exact flow."""

import json
import random
import shutil
from pathlib import Path

import pytest
import torch
import torch.nn.functional as F
import yaml

from aiprod.training.miniature.objectives.raft import RAFTObjective, RAFTRecipe, crop_clip, visible_motion
from aiprod.training.miniature.recipe_files import read_recipe
from aiprod.training.miniature.world.layers import LayeredWorld
from aiprod.training.miniature.world.render import Clip, render
from aiprod.training.miniature.world.scenes import Scene, SceneObject
from aiprod_components.architectures import make_family
from aiprod_components.miniature import SHIPPED_WEIGHTS

RECIPES = Path(__file__).parents[5] / "aiprod/training/recipes"
BALL = SceneObject("ball", "red", "big", "moves right", "quickly", (-0.2, 0.1))


def rendered(*scenes: Scene, num_frames: int = 3) -> Clip:
    return render(scenes, num_frames=num_frames, height=64, width=64, frame_rate=16.0)


def test_the_round_with_layers_goes_on_from_the_shipped_weights_and_logs_held_out_layers(tmp_path: Path):
    for file in SHIPPED_WEIGHTS.glob("raft.*"):
        shutil.copy(file, tmp_path)
    small = ["size=32", "crops=[32]", "layers.textures=2", "schedule.steps=2", "schedule.learning_rate=1.0e-6"]
    recipe, objective = read_recipe(RECIPES / "raft_layers.yaml", small)
    objective(recipe, output=tmp_path).train(tmp_path / "run")
    figures = json.loads((tmp_path / "run" / "log.jsonl").read_text().splitlines()[-1])
    assert figures["held_out_layers_error"] > 0
    assert (tmp_path / "raft.json").read_text() == (SHIPPED_WEIGHTS / "raft.json").read_text()


def test_the_flow_of_layers_leads_to_the_same_colours_in_the_next_frame():
    rng, left, still = random.Random(0), [], []
    world = LayeredWorld(rng, textures=4, top_speed=8)
    for _ in range(12):
        clip = world.render(rng, num_frames=3, size=64)
        frames, along = clip.frames.transpose(0, 1), torch.arange(64)
        there = clip.flow.permute(0, 2, 3, 1) + torch.stack(torch.meshgrid(along, along, indexing="xy"), dim=-1)
        warped = F.grid_sample(frames[1:], there / 31.5 - 1, mode="bicubic", align_corners=True)
        for found, later in ((left, warped), (still, frames[1:])):
            ratio = (later / frames[:-1]).flatten(1)
            found.append((ratio - ratio.median(dim=1, keepdim=True).values).abs().median())  # the median is the frames' flicker
    assert sum(left) < sum(still) / 3, "what is left comes from interpolation"


def test_the_second_round_begins_with_the_weights_that_are_there():
    recipe = RAFTRecipe.model_validate(yaml.safe_load((RECIPES / "raft_whole.yaml").read_text()))
    begun = RAFTObjective(recipe, output=SHIPPED_WEIGHTS).model.state_dict()
    shipped = make_family("miniature", weights=str(SHIPPED_WEIGHTS)).load("raft").state_dict()
    assert begun.keys() == shipped.keys() and all(torch.equal(begun[name], weight) for name, weight in shipped.items())


@pytest.mark.parametrize(
    ("pattern", "camera", "is_seen"),
    [("plain", "static", True), ("plain", "dolly left", False), ("stripes", "jib up", False), ("dots", "dolly left", True)],
)
def test_ground_counts_where_its_motion_can_be_seen(pattern: str, camera: str, is_seen: bool):
    scene = Scene((BALL,), "navy", pattern, camera)
    clip = rendered(scene)
    things, ground = visible_motion([scene], clip)
    assert torch.equal(things, clip.masks[0, :2, 0])
    assert torch.equal(ground, ~things if is_seen else torch.zeros_like(things))


def test_a_window_shows_a_part_of_the_clip_with_its_flow_and_a_thing_in_it():
    scenes = [Scene((BALL,), "navy", "dots"), Scene((BALL, SceneObject("star", "green", "small", "spins", "slowly", (0.3, -0.3))), "gray")]
    clip = rendered(*scenes)
    for seed in range(10):
        cut = crop_clip(clip, scenes, random.Random(seed), size=32)
        assert cut.frames.shape == (2, 3, 32, 32, 3) and cut.flow.shape == (2, 2, 2, 32, 32)
        assert cut.masks[:, 0].flatten(1).any(dim=1).all()
        windows = clip.frames[0, 0].unfold(0, 32, 1).unfold(1, 32, 1)
        (y, x), *_ = (windows == cut.frames[0, 0].permute(2, 0, 1)).flatten(2).all(dim=2).nonzero().tolist()
        assert torch.equal(cut.flow[0], clip.flow[0, :, :, y : y + 32, x : x + 32])
