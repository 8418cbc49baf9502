"""Render the synthetic training clips of the miniature (the demo model) on the fly. A seed decides each scene."""

import random
from collections.abc import Sequence

import torch
from jaxtyping import UInt8
from torch import Tensor

from aiprod.training.miniature.world.render import positions_of, render_frames, render_stills
from aiprod.training.miniature.world.scenes import Scene, SceneMix, sample_scene

FRAME_RATE = 16.0  # frames per second
# Training uses the seeds below this value, and evaluation uses the others, so no clip is in both.
FIRST_HELD_OUT_SEED = 1_000_000_000


def scenes_from_seeds(seeds: Sequence[int], *, mix: SceneMix) -> list[Scene]:
    """Return the scene of each seed. `mix` gives the probabilities of the kinds of scene."""
    return [sample_scene(random.Random(seed), mix=mix) for seed in seeds]


def draw_seeds(rng: random.Random, count: int) -> list[int]:
    """Return random seeds of training scenes."""
    return [rng.randrange(FIRST_HELD_OUT_SEED) for _ in range(count)]


def render_clips(scenes: Sequence[Scene], *, num_frames: int, size: int, frame_rate: float = FRAME_RATE) -> UInt8[Tensor, "B T H W 3"]:
    """Render square clips of the scenes."""
    return render_frames(scenes, num_frames=num_frames, height=size, width=size, frame_rate=frame_rate)


def render_frames_at(scenes: Sequence[Scene], *, frames: Sequence[int], size: int) -> UInt8[Tensor, "B K H W 3"]:
    """Render only K frames of each clip. `frames` lists their indices."""
    return render_stills(scenes, seconds=[frame / FRAME_RATE for frame in frames], height=size, width=size)


def render_crops(scenes: Sequence[Scene], *, num_frames: int, size: int, crop: int) -> UInt8[Tensor, "B T crop crop 3"]:
    """Render each clip, and cut out a square of `crop` pixels around an object, since most of a frame is background.

    A scene has one or two objects, which are listed in `scene.things`. The crop shows the last object of that list.
    """
    clips = render_clips(scenes, num_frames=num_frames, size=size)
    # Each object's mean position over the clip, and the top left corner of a crop that is centred there.
    centres = positions_of(scenes, num_frames=num_frames, height=size, width=size, frame_rate=FRAME_RATE).mean(dim=1)
    corners = (centres - crop / 2).round().clamp(0, size - crop).int().tolist()
    crop_corners = [object_corners[len(scene.things) - 1] for scene, object_corners in zip(scenes, corners, strict=True)]
    return torch.stack([clip[:, y : y + crop, x : x + crop] for clip, (x, y) in zip(clips, crop_corners, strict=True)])
