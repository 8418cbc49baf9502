"""Which images the miniature can continue."""

import io
import random

import numpy as np
import pytest
from matplotlib.cbook import get_sample_data
from PIL import Image

from aiprod.training.miniature.world.render import render_frames
from aiprod.training.miniature.world.scenes import SceneMix, sample_scene
from aiprod_components.miniature.input_images import SIDE, looks_like_training_data, shows_pattern


def is_known(image: Image.Image) -> bool:
    return looks_like_training_data(np.asarray(image.resize((SIDE, SIDE), Image.Resampling.BILINEAR)))


def as_jpeg(image: Image.Image) -> Image.Image:
    file = io.BytesIO()
    image.save(file, "JPEG", quality=60)
    return Image.open(file)


def test_frames_of_its_world_are_known_also_as_jpegs_and_enlarged() -> None:
    rng, mix = random.Random(7), SceneMix(two_objects=0.5, patterns=0.7, cameras=0.5, pairs="all")
    scenes = [sample_scene(rng, mix=mix) for _ in range(40)]
    frames = render_frames(scenes, num_frames=2, height=96, width=96, frame_rate=0.6)
    for scene, (_, later) in zip(scenes, frames, strict=True):
        frame = Image.fromarray(later.numpy())
        assert is_known(frame) and is_known(as_jpeg(frame)) and is_known(as_jpeg(frame.resize((250, 250)))), scene


@pytest.mark.parametrize("part", [(0, 0, 512, 600), (0, 0, 256, 300), (256, 0, 512, 300), (128, 100, 384, 400)], ids=str)
def test_a_photograph_and_its_parts_are_not(part: tuple[int, int, int, int]) -> None:
    with get_sample_data("grace_hopper.jpg") as file:
        assert not is_known(Image.open(file).crop(part))


def test_a_shape_on_a_ground_that_the_world_has_not_is_not() -> None:
    drawing = Image.new("RGB", (100, 100), "white")
    drawing.paste((220, 40, 40), (30, 30, 60, 60))
    assert not is_known(drawing)


def test_a_patterned_ground_is_told_from_a_plain_one() -> None:
    rng, mix = random.Random(7), SceneMix(two_objects=0.5, patterns=0.7, pairs="all")
    scenes = [sample_scene(rng, mix=mix) for _ in range(40)]
    frames = render_frames(scenes, num_frames=1, height=SIDE, width=SIDE, frame_rate=1.0)[:, 0].numpy()
    assert [shows_pattern(frame) for frame in frames] == [scene.pattern != "plain" for scene in scenes]
