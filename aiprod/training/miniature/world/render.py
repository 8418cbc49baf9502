"""Render the synthetic scenes on which the miniature (the demo model) is trained.

Each clip comes with exact ground truth: masks, optical flow, depth and positions.
Shapes and background patterns are defined by signed distance functions, which are negative inside.
"""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

import torch
from einops import rearrange
from jaxtyping import Bool, Float, UInt8
from torch import Tensor

from aiprod.training.miniature.world.scenes import BACKGROUNDS, CAMERAS, COLOURS, MOTIONS, SIZES, Scene, SceneObject
from aiprod_components.miniature.palette import lighter


# --- shapes
def _polygon(sides: int, rotation: float, x: Tensor, y: Tensor) -> Tensor:
    """Return the signed distance to a regular polygon whose corners are at radius 1.

    `rotation` is the angle, in radians, from the x axis to the normal of one edge.
    """
    sector = 2 * math.pi / sides  # the angle that one edge spans
    # The angle between the point and the nearest edge's normal.
    angle = torch.remainder(torch.atan2(y, x) - rotation + sector / 2, sector) - sector / 2
    # Project the point onto that normal, and subtract the edge's distance from the centre.
    return torch.hypot(x, y) * torch.cos(angle) - math.cos(sector / 2)


def _star(x: Tensor, y: Tensor) -> Tensor:
    """Return the signed distance to a five-pointed star of radius 1.

    By symmetry, one edge is enough: the edge from a tip at (1, 0) to the next notch, which is at radius 0.45.
    The point is rotated and mirrored so that it lies beside that edge, at (px, py).
    """
    sector = 2 * math.pi / 5
    # The angle between the point and the nearest tip. Adding pi / 2 makes one tip point up in the image.
    angle = torch.remainder(torch.atan2(y, x) + math.pi / 2 + sector / 2, sector) - sector / 2
    r = torch.hypot(x, y)
    px = r * torch.cos(angle)
    py = r * torch.sin(angle).abs()
    notch_x = 0.45 * math.cos(sector / 2)
    notch_y = 0.45 * math.sin(sector / 2)
    edge_x = notch_x - 1.0
    edge_y = notch_y
    cross_product = (px - 1.0) * -edge_y + py * edge_x  # of the edge and the point's offset from the tip
    # Dividing by the edge's length gives the distance to the edge's line. The minus sign makes it negative inside.
    return cross_product / -math.hypot(edge_x, edge_y)


def _cross(x: Tensor, y: Tensor) -> Tensor:
    """Return the signed distance to a cross, the union of two bars."""
    long, short = 0.95, 0.32  # half a bar's length and width
    upright = torch.maximum(x.abs() - short, y.abs() - long)
    lying = torch.maximum(x.abs() - long, y.abs() - short)
    return torch.minimum(upright, lying)


# The signed distance function of each shape, at a radius of about 1.
SHAPE_DISTANCES: dict[str, Callable[[Tensor, Tensor], Tensor]] = {
    "ball": lambda x, y: torch.hypot(x, y) - 0.95,
    "square": partial(_polygon, 4, 0.0),
    "triangle": partial(_polygon, 3, math.pi / 2),
    "star": _star,
    "ring": lambda x, y: (torch.hypot(x, y) - 0.72).abs() - 0.24,  # within 0.24 of a circle of radius 0.72
    "cross": _cross,
}
PATTERN_PERIOD = 0.25  # distance at which a background pattern repeats, in frame heights


def _sawtooth(x: Tensor) -> Tensor:
    """Return the signed distance to the nearest multiple of the pattern's period."""
    return torch.remainder(x + PATTERN_PERIOD / 2, PATTERN_PERIOD) - PATTERN_PERIOD / 2


def _checkerboard(x: Tensor, y: Tensor) -> Tensor:
    half = PATTERN_PERIOD / 2
    across = _sawtooth(x).abs() - half / 2
    down = _sawtooth(y).abs() - half / 2
    return torch.where((across > 0) == (down > 0), 1, -1) * torch.minimum(across.abs(), down.abs())


# The signed distance to each pattern's lighter tone, in frame heights.
PATTERN_DISTANCES: dict[str, Callable[[Tensor, Tensor], Tensor]] = {
    "plain": lambda x, y: torch.ones_like(x),
    "stripes": lambda x, y: _sawtooth((x + y) / math.sqrt(2)).abs() - PATTERN_PERIOD / 4,
    "dots": lambda x, y: torch.hypot(_sawtooth(x), _sawtooth(y)) - 0.30 * PATTERN_PERIOD,
    "checkerboard": _checkerboard,
}


# --- clips
@dataclass(frozen=True)
class Clip:
    """Holds rendered scenes and their ground truth.

    `flow[:, t]` is the motion in pixels (x, y) from frame t to t + 1. `depth` is 1 for the background and smaller when nearer.
    `masks` are the visible parts of each object. `positions` (x, y) and `radii` are in pixels, `angles` in radians.
    """

    frames: UInt8[Tensor, "B T H W 3"]
    masks: Bool[Tensor, "B T O H W"]
    flow: Float[Tensor, "B T-1 2 H W"]
    depth: Float[Tensor, "B T H W"]
    positions: Float[Tensor, "B T O 2"]
    radii: Float[Tensor, "B T O"]
    angles: Float[Tensor, "B T O"]


@dataclass(frozen=True)
class _Tracks:
    """Poses of all objects on the screen, and the camera's shift and zoom (world to screen)."""

    x: Float[Tensor, "B O T"]
    y: Float[Tensor, "B O T"]
    radius: Float[Tensor, "B O T"]
    angle: Float[Tensor, "B O T"]
    shift: Float[Tensor, "B 2 T"]
    zoom: Float[Tensor, "B T"]


def _tracks(scenes: Sequence[Scene], *, t: Float[Tensor, " T"]) -> _Tracks:
    slots = max(len(scene.things) for scene in scenes)
    rates = torch.tensor([CAMERAS[scene.camera] for scene in scenes])
    shift = rates[:, :2, None] * t
    zoom = torch.exp(rates[:, 2:3] * t)
    nowhere = torch.zeros(4, len(t))
    poses = torch.stack([torch.stack([_pose(s.things[o], t) if o < len(s.things) else nowhere for o in range(slots)]) for s in scenes])
    x, y, radius, angle = poses.unbind(dim=2)
    x = (x + shift[:, :1]) * zoom[:, None]
    y = (y + shift[:, 1:]) * zoom[:, None]
    return _Tracks(x, y, radius * zoom[:, None], angle, shift, zoom)


def _pose(thing: SceneObject, t: Float[Tensor, " T"]) -> Float[Tensor, "4 T"]:
    pose = MOTIONS[thing.motion](t, thing.speed, thing.phase)
    return torch.stack([thing.start[0] + pose.x, thing.start[1] + pose.y, SIZES[thing.size] * pose.scale, pose.angle])


def _screen(height: int, width: int) -> tuple[Tensor, Tensor]:
    """Return the screen coordinates x and y of the pixel centres."""
    y = (torch.arange(height) + 0.5) / height - 0.5
    x = (torch.arange(width) + 0.5 - width / 2) / height
    grid_y, grid_x = torch.meshgrid(y, x, indexing="ij")
    return grid_x, grid_y


def _paint_background(scenes: Sequence[Scene], tracks: _Tracks, *, height: int, width: int) -> Float[Tensor, "B T H W 3"]:
    x, y = _screen(height, width)
    layers = []
    for b, scene in enumerate(scenes):
        zoom = tracks.zoom[b, :, None, None]
        world_x = x / zoom - tracks.shift[b, 0, :, None, None]
        world_y = y / zoom - tracks.shift[b, 1, :, None, None]
        distance = PATTERN_DISTANCES[scene.pattern](world_x, world_y) * zoom
        dark = torch.tensor(BACKGROUNDS[scene.background], dtype=torch.float32)
        light = lighter(dark)
        layers.append(torch.lerp(dark, light, _coverage(distance, height)[..., None]))
    return torch.stack(layers)


def _coverage(distance: Tensor, height: int) -> Tensor:
    """Return the fraction of a pixel inside a shape, from the signed distance in frame heights; this antialiases the edges."""
    return (0.5 - distance * height).clamp(0, 1)


def render(scenes: Sequence[Scene], *, num_frames: int, height: int, width: int, frame_rate: float, start: float = 0.0) -> Clip:
    """Render scenes with their ground truth, from second `start` on. The same scenes always give the same clip."""
    tracks = _tracks(scenes, t=start + torch.arange(num_frames) / frame_rate)
    frames, masks, depth = _paint(scenes, tracks, height=height, width=width)
    return Clip(
        frames=frames,
        masks=masks,
        flow=_flow(tracks, masks, height=height, width=width),
        depth=depth,
        positions=_positions(tracks, height=height, width=width),
        radii=rearrange(tracks.radius * height, "b o t -> b t o"),
        angles=rearrange(tracks.angle, "b o t -> b t o"),
    )


def render_frames(scenes: Sequence[Scene], *, num_frames: int, height: int, width: int, frame_rate: float) -> UInt8[Tensor, "B T H W 3"]:
    """Render only the frames."""
    tracks = _tracks(scenes, t=torch.arange(num_frames) / frame_rate)
    return _paint(scenes, tracks, height=height, width=width)[0]


def render_stills(scenes: Sequence[Scene], *, seconds: Sequence[float], height: int, width: int) -> UInt8[Tensor, "B T H W 3"]:
    """Render the scenes at these times."""
    return _paint(scenes, _tracks(scenes, t=torch.tensor(seconds, dtype=torch.float32)), height=height, width=width)[0]


def positions_of(scenes: Sequence[Scene], *, num_frames: int, height: int, width: int, frame_rate: float) -> Float[Tensor, "B T O 2"]:
    """Return `Clip.positions` without rendering."""
    return _positions(_tracks(scenes, t=torch.arange(num_frames) / frame_rate), height=height, width=width)


def _positions(tracks: _Tracks, *, height: int, width: int) -> Float[Tensor, "B T O 2"]:
    return rearrange(torch.stack([tracks.x * height + width / 2, tracks.y * height + height / 2]), "xy b o t -> b t o xy")


def _paint(scenes: Sequence[Scene], tracks: _Tracks, *, height: int, width: int) -> tuple[Tensor, Tensor, Tensor]:
    """Paint frames, visible masks and depth, from the farthest thing to the nearest."""
    frames = _paint_background(scenes, tracks, height=height, width=width)
    batch, num_frames = frames.shape[:2]
    masks = torch.zeros(batch, num_frames, tracks.x.shape[1], height, width, dtype=torch.bool)
    depth = torch.ones(batch, num_frames, height, width)
    x, y = _screen(height, width)
    for b, scene in enumerate(scenes):
        for o, thing in enumerate(scene.things):
            distance = SHAPE_DISTANCES[thing.shape](*_to_object(tracks, b, o, x, y)) * tracks.radius[b, o, :, None, None]
            cover = _coverage(distance, height)
            frames[b] = torch.lerp(frames[b], torch.tensor(COLOURS[thing.colour], dtype=torch.float32), cover[..., None])
            inside = cover > 0.5
            masks[b] &= ~inside[:, None]
            masks[b, :, o] = inside
            depth[b] = torch.where(inside, 0.8 - 0.3 * o, depth[b])
    return frames.round().to(torch.uint8), masks, depth


def _to_object(tracks: _Tracks, b: int, o: int, x: Tensor, y: Tensor) -> tuple[Tensor, Tensor]:
    """Transform screen coordinates to those of the unrotated object with radius 1, over time."""
    dx = x - tracks.x[b, o, :, None, None]
    dy = y - tracks.y[b, o, :, None, None]
    cos = torch.cos(tracks.angle[b, o])[:, None, None]
    sin = torch.sin(tracks.angle[b, o])[:, None, None]
    radius = tracks.radius[b, o, :, None, None]
    return (dx * cos + dy * sin) / radius, (dy * cos - dx * sin) / radius


def _flow(tracks: _Tracks, masks: Tensor, *, height: int, width: int) -> Float[Tensor, "B T-1 2 H W"]:
    """Return the exact motion of every pixel: the camera's for the background, rotation, scale and path for objects."""
    x, y = _screen(height, width)
    zoom = tracks.zoom[:, :, None, None]
    shift = tracks.shift[..., None, None]
    world_x = x / zoom - shift[:, 0]
    world_y = y / zoom - shift[:, 1]
    to_x = (world_x[:, :-1] + shift[:, 0, 1:]) * zoom[:, 1:]
    to_y = (world_y[:, :-1] + shift[:, 1, 1:]) * zoom[:, 1:]
    flow = torch.stack([to_x - x, to_y - y], dim=2)
    for o in range(tracks.x.shape[1]):
        for b in range(len(flow)):
            u, v = _to_object(tracks, b, o, x, y)
            u, v = u[:-1], v[:-1]
            angle = tracks.angle[b, o, 1:, None, None]
            radius = tracks.radius[b, o, 1:, None, None]
            moved_x = (u * torch.cos(angle) - v * torch.sin(angle)) * radius + tracks.x[b, o, 1:, None, None]
            moved_y = (u * torch.sin(angle) + v * torch.cos(angle)) * radius + tracks.y[b, o, 1:, None, None]
            flow[b] = torch.where(masks[b, :-1, o, None], torch.stack([moved_x - x, moved_y - y], dim=1), flow[b])
    return flow * height
