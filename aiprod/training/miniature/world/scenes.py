"""Define and sample the synthetic scenes on which the demo model `miniature` is trained.

A scene has one or two flat shapes that move over a background, and a camera that may move too.
Lengths are fractions of the frame's height, y points down, times are in seconds, and the frame's centre is the origin.
"""

import math
import random
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial

import torch
from torch import Tensor

from aiprod_components.miniature.palette import BACKGROUNDS, COLOURS

SHAPES: tuple[str, ...] = ("ball", "square", "triangle", "star", "ring", "cross")
ROUND_SHAPES = ("ball", "ring")  # spinning is invisible on these
PATTERNS: tuple[str, ...] = ("plain", "stripes", "dots", "checkerboard")
SIZES: dict[str, float] = {"small": 0.10, "big": 0.18}  # an object's radius
SPEEDS: tuple[str, ...] = ("slowly", "quickly")
RELATIONS: tuple[str, ...] = ("left of", "right of", "above", "below", "in front of")  # between two objects

# (shape, colour) pairs that training never shows. The evaluation in `quality/` tests whether the model can still draw them.
HELD_OUT_PAIRS: frozenset[tuple[str, str]] = frozenset(
    {
        ("ball", "cyan"),
        ("square", "orange"),
        ("triangle", "purple"),
        ("star", "green"),
        ("ring", "red"),
        ("cross", "pink"),
    }
)


# --- scenes
@dataclass(frozen=True)
class SceneObject:
    """Describes one object of a scene."""

    shape: str
    colour: str
    size: str
    motion: str
    speed: str
    start: tuple[float, float]  # the position (x, y) to which the motion adds an offset at each time
    phase: float = 0.0  # where a bounce or an orbit begins, as a fraction of its period


@dataclass(frozen=True)
class Scene:
    """Describes what a clip shows. Objects later in `things` are nearer to the camera."""

    things: tuple[SceneObject, ...]
    background: str  # the background's colour
    pattern: str = "plain"
    camera: str = "static"
    relation: str | None = None  # how two objects lie to each other, one of RELATIONS; None for a single object


@dataclass(frozen=True)
class SceneMix:
    """Describes the distribution that scenes are sampled from."""

    two_objects: float = 0.0  # probability of two objects instead of one
    patterns: float = 0.0  # probability of a patterned background
    cameras: float = 0.0  # probability of a moving camera
    pairs: str = "seen"  # (shape, colour) pairs: "seen" excludes HELD_OUT_PAIRS, "unseen" allows only those, or "all"
    motions: tuple[str, ...] | None = None  # for a single object (None: all); a motion that is listed twice is twice as likely
    shapes: tuple[str, ...] = SHAPES  # a shape that is listed twice is twice as likely


# --- motions
@dataclass(frozen=True)
class Pose:
    """Offset from the start (x, y), relative size, and angle in radians over time."""

    x: Tensor
    y: Tensor
    scale: Tensor
    angle: Tensor


# Fast motions cross half a token between two frames, which the VAE turns into blots; hence no faster bounces and orbits than these.
BOUNCE_HEIGHT = 0.42
BOUNCE_PERIOD = {"slowly": 1.6, "quickly": 0.9}  # seconds
TRAVEL = {"slowly": 0.15, "quickly": 0.32}  # frame heights per second
ORBIT_RADIUS = 0.24


def _still(t: Tensor, speed: str, phase: float) -> Pose:
    return Pose(torch.zeros_like(t), torch.zeros_like(t), torch.ones_like(t), torch.zeros_like(t))


def _travel(dx: int, dy: int, t: Tensor, speed: str, phase: float) -> Pose:
    return replace(_still(t, speed, phase), x=dx * TRAVEL[speed] * t, y=dy * TRAVEL[speed] * t)


def _bounce(t: Tensor, speed: str, phase: float) -> Pose:
    """Start at the top of a parabola; touch the floor at period * (n + 1/2 - phase)."""
    u = torch.remainder(t / BOUNCE_PERIOD[speed] + phase + 0.5, 1.0)
    return replace(_still(t, speed, phase), y=-BOUNCE_HEIGHT * 4 * u * (1 - u))


def _scale(rates: dict[str, float], t: Tensor, speed: str, phase: float) -> Pose:
    return replace(_still(t, speed, phase), scale=torch.exp(rates[speed] * t))


def _spin(t: Tensor, speed: str, phase: float) -> Pose:
    rate = {"slowly": 0.9, "quickly": 2.2}[speed]
    return replace(_still(t, speed, phase), angle=rate * t)


def _orbit(t: Tensor, speed: str, phase: float) -> Pose:
    angle = 2 * math.pi * ({"slowly": 0.25, "quickly": 0.5}[speed] * t + phase)
    return replace(_still(t, speed, phase), x=ORBIT_RADIUS * torch.cos(angle), y=ORBIT_RADIUS * torch.sin(angle))


HEADINGS = {"moves left": (-1, 0), "moves right": (1, 0), "moves up": (0, -1), "moves down": (0, 1)}
# The function of each motion, which returns the poses for given times, speed and phase.
MOTIONS: dict[str, Callable[[Tensor, str, float], Pose]] = {
    **{motion: partial(_travel, *heading) for motion, heading in HEADINGS.items()},
    "bounces": _bounce,
    "stays still": _still,
    "grows": partial(_scale, {"slowly": 0.17, "quickly": 0.33}),
    "shrinks": partial(_scale, {"slowly": -0.17, "quickly": -0.36}),
    "spins": _spin,
    "orbits": _orbit,
}

# The rates of each camera move, per second: the image's shift in x and y, and its zoom.
CAMERAS: dict[str, tuple[float, float, float]] = {
    "static": (0.0, 0.0, 0.0),
    "dolly in": (0.0, 0.0, 0.22),
    "dolly out": (0.0, 0.0, -0.22),
    "dolly left": (0.14, 0.0, 0.0),
    "dolly right": (-0.14, 0.0, 0.0),
    "jib up": (0.0, 0.14, 0.0),
    "jib down": (0.0, -0.14, 0.0),
}


# --- sampling
CLIP_SECONDS = 2.0
MARGIN = 0.03


def sample_scene(rng: random.Random, *, mix: SceneMix) -> Scene:
    """Sample a scene whose things stay in the frame for `CLIP_SECONDS` under a static camera."""
    background = rng.choice(list(BACKGROUNDS))
    pattern = rng.choice(PATTERNS[1:]) if rng.random() < mix.patterns else "plain"
    camera = rng.choice(list(CAMERAS)[1:]) if rng.random() < mix.cameras else "static"
    if rng.random() < mix.two_objects:
        things, relation = _sample_pair(rng, mix=mix)
        return Scene(things, background, pattern, camera, relation)
    return Scene((_sample_thing(rng, mix=mix, motions=list(mix.motions or MOTIONS)),), background, pattern, camera)


def _sample_thing(rng: random.Random, *, mix: SceneMix, motions: list[str]) -> SceneObject:
    pairs = [(s, c) for s in mix.shapes for c in COLOURS if mix.pairs == "all" or ((s, c) in HELD_OUT_PAIRS) == (mix.pairs == "unseen")]
    shape, colour = rng.choice(pairs)
    motion = rng.choice([m for m in motions if m != "spins" or shape not in ROUND_SHAPES])
    thing = SceneObject(shape, colour, rng.choice(list(SIZES)), motion, rng.choice(SPEEDS), (0.0, 0.0), rng.random())
    return replace(thing, start=_sample_start(rng, thing=thing))


def _sample_start(rng: random.Random, *, thing: SceneObject) -> tuple[float, float]:
    """Choose a start from which the thing stays in the frame."""
    track = MOTIONS[thing.motion](torch.linspace(0, CLIP_SECONDS, 33), thing.speed, thing.phase)
    reach = 0.5 - MARGIN - SIZES[thing.size] * track.scale.max().item()
    if thing.motion == "orbits":
        return (0.0, 0.0)
    if thing.motion == "bounces":
        return (rng.uniform(-reach, reach), reach)

    def within(offset: Tensor) -> float:
        low = -reach - offset.min().item()
        high = reach - offset.max().item()
        return rng.uniform(low, high) if low < high else (low + high) / 2

    return (within(track.x), within(track.y))


def _sample_pair(rng: random.Random, *, mix: SceneMix) -> tuple[tuple[SceneObject, SceneObject], str]:
    """Sample two things of different colours in a relation. They do not move from their places, so that the relation holds."""
    calm = ["stays still", "grows", "shrinks", "spins"]
    first = replace(_sample_thing(rng, mix=mix, motions=calm), size="small")
    second = replace(_sample_thing(rng, mix=mix, motions=calm), size="small")
    while second.colour == first.colour:
        second = replace(_sample_thing(rng, mix=mix, motions=calm), size="small")
    relation = rng.choice(RELATIONS)
    gap = rng.uniform(0.22, 0.27)
    drift = rng.uniform(-0.12, 0.12)
    if relation == "in front of":
        # The nearer object covers a part of the farther one. It comes last in the scene, but first in a caption.
        far = replace(second, start=(drift, rng.uniform(-0.12, 0.12)), size="big")
        near = replace(first, start=(far.start[0] + rng.choice([-0.12, 0.12]), far.start[1] + rng.uniform(-0.05, 0.05)))
        return (far, near), relation
    offset = {"left of": (-gap, drift), "right of": (gap, drift), "above": (drift, -gap), "below": (drift, gap)}[relation]
    return (replace(first, start=offset), replace(second, start=(-offset[0], -offset[1]))), relation
