"""The judge reads rendered clips correctly, also degraded ones, and refuses spoiled ones."""

import io
import math
import random
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import Any

import numpy as np
import pytest
import torch
from jaxtyping import UInt8
from PIL import Image
from scipy import ndimage
from torch import Tensor

from aiprod.training.miniature.judge.reader import find_onsets, read_clip, score
from aiprod.training.miniature.world.audio import bounces_in, render_audio
from aiprod.training.miniature.world.render import render, render_frames
from aiprod.training.miniature.world.scenes import (
    BACKGROUNDS,
    BOUNCE_HEIGHT,
    COLOURS,
    MOTIONS,
    SHAPES,
    Scene,
    SceneMix,
    SceneObject,
    sample_scene,
)
from tests.support.parameters import slow_but

FRAME_RATE = 16.0
Clip = UInt8[Tensor, "T H W 3"]
SINGLE, PATTERNED, MOVING = SceneMix(pairs="all"), SceneMix(patterns=1.0, pairs="all"), SceneMix(patterns=1.0, cameras=1.0, pairs="all")
PAIR, EVERYTHING = SceneMix(two_objects=1.0, pairs="all"), SceneMix(two_objects=0.5, patterns=0.6, cameras=0.3, pairs="all")
# `make test-ci` reads every fourth clip, `make test-slow` all of them.
thinned = pytest.mark.parametrize("step", [4, pytest.param(1, marks=pytest.mark.slow)], ids=["some", "all"])
STAR = SceneObject("star", "yellow", "big", "moves right", "slowly", (-0.2, 0.1))
SCENE = Scene((STAR,), "navy")


def scenes(count: int, *, mix: SceneMix, seed: int = 0) -> list[Scene]:
    rng = random.Random(seed)
    return [sample_scene(rng, mix=mix) for _ in range(count)]


def film(scene: Scene, *, size: int = 128, num_frames: int = 33) -> Clip:
    return render_frames([scene], num_frames=num_frames, height=size, width=size, frame_rate=FRAME_RATE)[0]


def stated(scene: Scene) -> dict[str, str]:
    """All attributes that a caption of the scene could state."""
    first, second = (scene.things[-1], scene.things[0]) if scene.relation == "in front of" else (scene.things[0], scene.things[-1])
    facts = {slot: getattr(first, slot) for slot in ("shape", "colour", "size", "motion", "speed")}
    facts |= {slot: getattr(scene, slot) for slot in ("background", "pattern", "camera")}
    if scene.relation:
        facts |= {"relation": scene.relation} | {f"{slot}_2": getattr(second, slot) for slot in ("shape", "colour", "size", "motion")}
    return facts


def misread(scene: Scene, clip: Clip) -> list[str]:
    """The scene's attributes that the judge does not see in the clip."""
    reading = read_clip(clip, frame_rate=FRAME_RATE)
    return [reading.refused or slot for slot, right in score(reading, stated(scene)).items() if not right]


def degrade(clip: Clip, *, seed: int, jpeg: bool) -> Clip:
    """Degrade a clip as a video autoencoder does: soft edges, noise, shifted colours, blocks."""
    rng = np.random.default_rng(seed)
    pixels = ndimage.gaussian_filter(clip.numpy().astype(np.float32), (0, 0.7, 0.7, 0))
    pixels = pixels + rng.uniform(-6, 6, (1, 1, 1, 3)) + rng.uniform(-4, 4, pixels.shape)
    pixels = pixels.round().clip(0, 255).astype(np.uint8)
    return torch.from_numpy(np.stack([squeeze(frame) for frame in pixels]) if jpeg else pixels)


def squeeze(frame: np.ndarray) -> np.ndarray:
    file = io.BytesIO()
    Image.fromarray(frame).save(file, "jpeg", quality=75)
    return np.asarray(Image.open(file))


# --- clean clips
@thinned
@pytest.mark.parametrize(
    ("mix", "count", "size"),
    [(SINGLE, 40, 128), (SINGLE, 20, 64), (PATTERNED, 10, 128), (MOVING, 10, 128), (PAIR, 10, 128), (EVERYTHING, 10, 64)],
)
def test_rendered_attributes_are_read(mix: SceneMix, count: int, size: int, step: int) -> None:
    assert [fault for scene in scenes(count, mix=mix, seed=size)[::step] for fault in misread(scene, film(scene, size=size))] == []


@thinned
@pytest.mark.parametrize("jpeg", slow_but([False, True], True))
def test_attributes_are_read_from_degraded_clips(jpeg: bool, step: int) -> None:
    degraded = list(enumerate(scenes(8, mix=EVERYTHING, seed=1)))[::step]
    clips = [(scene, degrade(film(scene), seed=index, jpeg=jpeg)) for index, scene in degraded]
    assert [fault for scene, clip in clips for fault in misread(scene, clip)] == []


@thinned
def test_seventeen_frames_are_enough(step: int) -> None:
    assert [fault for scene in scenes(12, mix=SINGLE, seed=2)[::step] for fault in misread(scene, film(scene, num_frames=17))] == []


def test_centres_are_tracked_to_the_pixel() -> None:
    scene = Scene((replace(STAR, motion="orbits", start=(0.0, 0.0)),), "navy", "dots", "dolly out")
    clip = render([scene], num_frames=33, height=128, width=128, frame_rate=FRAME_RATE)
    reading = read_clip(clip.frames[0], frame_rate=FRAME_RATE)
    assert (reading.things[0].track - clip.positions[0, :, 0]).norm(dim=-1).max() < 1.0


# --- wrong attributes
def test_a_wrong_attribute_is_scored_wrong_and_the_others_right() -> None:
    others = {"shape": SHAPES, "colour": COLOURS, "size": ("small", "big"), "motion": MOTIONS, "speed": ("slowly", "quickly")}
    others |= {"background": BACKGROUNDS, "pattern": ("stripes", "dots")}
    rng = random.Random(3)
    for scene in scenes(6, mix=SINGLE, seed=3):
        reading, truth = read_clip(film(scene), frame_rate=FRAME_RATE), stated(scene)
        for slot, values in others.items():
            if slot == "speed" and scene.things[0].motion == "stays still":
                continue
            wrong = truth | {slot: rng.choice([value for value in values if value != truth[slot]])}
            assert {name for name, right in score(reading, wrong).items() if not right} in ({slot}, {slot, "speed"})


def test_a_relation_has_a_direction_and_two_objects_are_not_one() -> None:
    left, right = (
        replace(STAR, motion="spins", size="small", start=(-0.25, 0.0)),
        SceneObject("ball", "red", "small", "grows", "slowly", (0.25, 0.0)),
    )
    scene = Scene((left, right), "gray", relation="left of")
    reading = read_clip(film(scene), frame_rate=FRAME_RATE)
    assert all(score(reading, stated(scene)).values())
    assert all(score(reading, stated(Scene((right, left), "gray", relation="right of"))).values())
    assert not score(reading, stated(Scene((right, left), "gray", relation="left of")))["relation"]
    assert not score(reading, stated(replace(scene, relation="above")))["relation"]
    alone = score(reading, stated(replace(scene, things=scene.things[:1], relation=None)))
    assert not alone["shape"] and not alone["colour"] and alone["background"]


def test_over_a_plain_background_the_stated_camera_is_assumed() -> None:
    still = replace(SCENE, things=(replace(STAR, motion="stays still"),), camera="dolly left")
    reading = read_clip(film(still), frame_rate=FRAME_RATE)
    assert (reading.camera, reading.things[0].motion) == ("static", "moves right")
    result = score(reading, stated(still))
    assert "camera" not in result and result["motion"]


def test_camera_directions_are_told_apart_over_stripes() -> None:
    for camera in ("dolly left", "jib up"):  # stripes move alike under both
        scene = Scene((replace(STAR, start=(0.0, 0.0), motion="spins"),), "teal", "stripes", camera)
        assert read_clip(film(scene), frame_rate=FRAME_RATE).camera == camera


# --- spoiled clips
def mixed(one: Clip, other: Clip) -> Clip:
    return ((one.float() + other.float()) / 2).round().to(torch.uint8)


def spliced(clip: Clip, other: Clip, where: Sequence[int]) -> Clip:
    clip = clip.clone()
    clip[list(where)] = other[list(where)]
    return clip


def with_first(scene: Scene, **changes: Any) -> Scene:
    return replace(scene, things=(replace(scene.things[0], **changes), *scene.things[1:]))


def empty(scene: Scene) -> Clip:
    return film(with_first(replace(scene, relation=None), motion="stays still", start=(9.0, 9.0)))


def changed(scene: Scene, rng: random.Random) -> Scene:
    """Another scene over the same background."""
    return replace(sample_scene(rng, mix=EVERYTHING), background=scene.background, pattern=scene.pattern, camera=scene.camera)


def another(rng: random.Random, values: Iterable[str], used: str) -> str:
    return rng.choice([value for value in values if value != used])


SPOILED: dict[str, Callable[[Scene, random.Random], Clip]] = {
    "noise": lambda scene, rng: torch.randint(0, 256, (33, 128, 128, 3), generator=torch.Generator().manual_seed(0), dtype=torch.uint8),
    "blurred": lambda scene, rng: torch.from_numpy(ndimage.gaussian_filter(film(scene).numpy(), (0, 4, 4, 0))),
    "ghosts": lambda scene, rng: mixed(film(scene), film(changed(scene, rng))),
    "half there": lambda scene, rng: mixed(film(scene), empty(scene)),
    # Early, while everything is in the frame.
    "flickering": lambda scene, rng: spliced(film(scene), empty(scene), rng.sample(range(16), 3)),
    "changing colour": lambda scene, rng: spliced(
        film(scene), film(with_first(scene, colour=another(rng, COLOURS, scene.things[0].colour))), range(16, 33)
    ),
    "changing shape": lambda scene, rng: spliced(
        film(scene), film(with_first(scene, shape=another(rng, SHAPES, scene.things[0].shape))), range(14, 33)
    ),
    "changing background": lambda scene, rng: spliced(
        film(scene), film(replace(scene, background=another(rng, BACKGROUNDS, scene.background))), range(16, 33)
    ),
    "jumping": lambda scene, rng: torch.stack([frame.roll((rng.randint(-16, 16), rng.randint(-16, 16)), (0, 1)) for frame in film(scene)]),
}


@pytest.mark.parametrize("mix", [SINGLE, PATTERNED], ids=["plain", "patterned"])
@pytest.mark.parametrize("fault", SPOILED)
@pytest.mark.slow
def test_a_spoiled_clip_is_refused(fault: str, mix: SceneMix) -> None:
    rng = random.Random(4)
    readings = [read_clip(SPOILED[fault](scene, rng), frame_rate=FRAME_RATE) for scene in scenes(3, mix=mix, seed=4)]
    assert [reading for reading in readings if not reading.refused] == []


def test_in_a_refused_clip_every_attribute_is_wrong() -> None:
    reading = read_clip(mixed(film(SCENE), empty(SCENE)), frame_rate=FRAME_RATE)
    assert reading.refused and not any(score(reading, stated(SCENE)).values())


# --- sound
def test_a_bounce_clicks_when_the_thing_touches_the_floor() -> None:
    thing = SceneObject("ball", "red", "small", "bounces", "quickly", (0.1, 0.3), phase=0.7)
    times = [time for time, _ in bounces_in(Scene((thing,), "black"), num_frames=33, frame_rate=FRAME_RATE)]
    heights = MOTIONS["bounces"](torch.tensor(times), thing.speed, thing.phase).y
    assert len(times) == 2 and heights.abs().max() < 1e-4 * BOUNCE_HEIGHT
    assert all(0 <= time < 33 / FRAME_RATE for time in times)


def test_every_click_is_found_within_a_frame() -> None:
    generator = torch.Generator().manual_seed(0)
    for scene in scenes(40, mix=PATTERNED, seed=6):
        audio = render_audio(scene, num_samples=32000, sample_rate=16000)
        heard = find_onsets(audio + 0.005 * torch.randn(audio.shape, generator=generator), sample_rate=16000)
        expected = [time for time, _ in bounces_in(scene, num_frames=32, frame_rate=FRAME_RATE)]
        assert len(heard) == len(expected)
        assert all(abs(one - other) < 1 / FRAME_RATE for one, other in zip(heard, expected, strict=True))


def test_the_pitch_rises_with_the_thing() -> None:
    scene = Scene((replace(STAR, motion="moves up", speed="quickly", start=(0.0, 0.3)),), "black")
    audio = render_audio(scene, num_samples=32000, sample_rate=16000).mean(dim=0)
    first, last = (16000 / 4000 * torch.fft.rfft(part).abs().argmax().item() for part in (audio[:4000], audio[-4000:]))
    assert math.log2(last / first) == pytest.approx(2 * 0.32 * 1.75, abs=0.1)


def test_the_audio_depends_on_the_scene_alone_and_on_its_pattern() -> None:
    audios = [render_audio(replace(SCENE, pattern=name), num_samples=8000, sample_rate=16000) for name in ("plain", "dots", "dots")]
    assert torch.equal(audios[1], audios[2]) and not torch.equal(audios[0], audios[1])
    assert all(audio.shape == (2, 8000) and audio.abs().max() <= 1 for audio in audios)
