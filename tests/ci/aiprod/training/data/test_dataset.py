"""Crops for the VAE's training."""

import random

import torch

from aiprod.training.miniature.dataset import render_clips, render_crops
from aiprod.training.miniature.world.scenes import SceneMix, sample_scene

SCENES = [sample_scene(random.Random(seed), mix=SceneMix(two_objects=0.3, motions=("moves left", "grows"))) for seed in range(12)]


def test_a_crop_contains_a_thing_and_its_surroundings() -> None:
    crops = render_crops(SCENES, num_frames=3, size=128, crop=64)
    background = crops[:, :, :1, :1]
    shown = ((crops.int() - background.int()).abs().amax(dim=-1) > 20).float().mean(dim=(2, 3))
    assert crops.shape == (12, 3, 64, 64, 3)
    assert ((shown > 0.02) & (shown < 0.8)).all()


def test_a_crop_of_the_full_size_is_the_whole_clip() -> None:
    assert torch.equal(render_crops(SCENES, num_frames=3, size=64, crop=64), render_clips(SCENES, num_frames=3, size=64))


def test_single_things_move_only_as_the_mix_allows() -> None:
    mix = SceneMix(motions=("moves left", "grows"))
    scenes = [sample_scene(random.Random(seed), mix=mix) for seed in range(50)]
    assert {thing.motion for scene in scenes for thing in scene.things} == {"moves left", "grows"}
