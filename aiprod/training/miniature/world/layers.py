"""Render synthetic clips with exact optical flow, as training data that prepares the flow network for real videos.

A clip shows textured layers that move over each other. Each layer has a motion field, which gives the displacement per
frame at each position. So the motion field is the layer's optical flow.

A layer is rendered from the last frame backwards. The pixel at position p shows the point of the texture that the next
frame shows at p + motion(p).
"""

import math
from dataclasses import dataclass
from random import Random

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float
from torch import Tensor

from aiprod.training.miniature.world.textures import SIDE, draw_silhouette, draw_texture

STILL_BACKGROUND_FRACTION = 0.2  # fraction of clips whose background layer does not move
MAX_FOREGROUND_LAYERS = 3  # max number of layers in front of the background
Positions = Float[Tensor, "H W 2"]  # (x, y) in pixels from the frame's centre; x points right, and y down


@dataclass(frozen=True)
class LayeredClip:
    """Holds a clip of layers, and its flow in pixels from each frame to the next."""

    frames: Float[Tensor, "3 T H W"]  # in [0, 1]
    flow: Float[Tensor, "T-1 2 H W"]


@dataclass(frozen=True)
class _Motion:
    """Describes a layer's motion field: the sum of a shift, an affine map around `centre`, and two sine waves."""

    centre: Float[Tensor, "2"]
    shift: Float[Tensor, "2"]
    affine: Float[Tensor, "2 2"]  # rotates, scales and shears the layer
    # The waves bend the layer. Each wave has a column of `frequencies` and a row of `amplitudes`, each with an x and a y value.
    frequencies: Float[Tensor, "2 2"]
    amplitudes: Float[Tensor, "2 2"]

    def at(self, positions: Positions) -> Positions:
        """Return the motion (x, y) at each position, in pixels per frame."""
        offsets = positions - self.centre
        # The 1 is the waves' phase at `centre`, in radians.
        return self.shift + offsets @ self.affine + (offsets @ self.frequencies + 1).sin() @ self.amplitudes


class LayeredWorld:
    """Renders random clips of layers, which shift by up to `top_speed` pixels per frame.

    `textures` is the number of textures, and also of silhouettes (the shapes of foreground layers). They are generated
    once and reused, since generating them takes longer than rendering a clip.
    """

    def __init__(self, rng: Random, *, textures: int, top_speed: float) -> None:
        self._textures = [draw_texture(rng) for _ in range(textures)]
        self._silhouettes = [draw_silhouette(rng) for _ in range(textures)]
        self._top_speed = top_speed

    def render(self, rng: Random, *, num_frames: int, size: int) -> LayeredClip:
        """Render a background and up to `MAX_FOREGROUND_LAYERS` layers in front of it, `size` pixels square."""
        coordinates = torch.arange(size) - (size - 1) / 2
        pixels = torch.stack(torch.meshgrid(coordinates, coordinates, indexing="xy"), dim=-1)
        frames = torch.zeros(num_frames, 3, size, size)
        flow = torch.zeros(num_frames - 1, 2, size, size)
        brightness = _log_uniform(rng, 0.6, 1.2)
        for layer in range(1 + rng.randint(0, MAX_FOREGROUND_LAYERS)):
            is_still = layer == 0 and rng.random() < STILL_BACKGROUND_FRACTION
            motion = _draw_motion(rng, size=size, top_speed=0 if is_still else self._top_speed)
            positions = [pixels]
            for _ in range(num_frames - 1):
                positions.insert(0, positions[0] + motion.at(positions[0]))
            near = torch.stack(positions) - motion.centre
            texture = _sample(rng.choice(self._textures), near, rng, zoom=_log_uniform(rng, 0.7, 2), is_endless=True)
            cover = torch.ones(num_frames, 1, 1, 1)
            if layer > 0:
                cover = _sample(rng.choice(self._silhouettes), near, rng, zoom=_log_uniform(rng, 0.35, 1.5), is_endless=False)
            frames = torch.lerp(frames, brightness * _coloured(texture, rng), cover)
            flow = torch.where(cover[:-1] > 0.5, rearrange(motion.at(pixels), "h w xy -> xy h w"), flow)
        flicker = 1 + _normal(rng, num_frames, 1) * 0.04 * rng.random() ** 3
        return LayeredClip(rearrange(frames * flicker[..., None, None], "t c h w -> c t h w").clamp(0, 1), flow)


def _draw_motion(rng: Random, *, size: int, top_speed: float) -> _Motion:
    """Draw a random motion. Most motion is slow, as in videos. Fast layers also turn, grow and bend more."""
    speed = top_speed * rng.random() ** 2.2
    direction = rng.uniform(0, math.tau)
    change = min(speed, 6) * rng.random()
    grows, rotation = (rng.gauss(0, 0.012 * change) for _ in range(2))
    return _Motion(
        centre=torch.tensor([rng.uniform(-size / 2, size / 2) for _ in range(2)]),
        shift=speed * torch.tensor([math.cos(direction), math.sin(direction)]),
        affine=torch.tensor([[grows, rotation], [-rotation, grows]]) + _normal(rng, 2, 2) * 0.004 * change,
        frequencies=_normal(rng, 2, 2) * 0.04,
        amplitudes=_normal(rng, 2, 2) * 0.3 * change * rng.random(),
    )


def _sample(image: Tensor, positions: Float[Tensor, "T H W 2"], rng: Random, *, zoom: float, is_endless: bool) -> Float[Tensor, "T C H W"]:
    """Sample an image at these positions, enlarged and turned at random.

    An endless one is mirrored at its borders, and begins anywhere.
    """
    angle = rng.choice((rng.uniform(0, math.tau), rng.randrange(4) * math.pi / 2 + rng.gauss(0, 0.03)))  # much of the world is upright
    cos, sin = math.cos(angle), math.sin(angle)
    grid = positions @ torch.tensor([[cos, sin], [-sin, cos]]) * (2 / SIDE / zoom)
    if is_endless:
        grid = grid + torch.tensor([rng.uniform(-0.6, 0.6) for _ in range(2)])
    padding = "reflection" if is_endless else "zeros"
    return F.grid_sample(image.expand(len(positions), -1, -1, -1), grid, padding_mode=padding, align_corners=False)


def _coloured(texture: Float[Tensor, "T 3 H W"], rng: Random) -> Float[Tensor, "T 3 H W"]:
    """Give a texture a mean colour and a contrast, from nearly plain to harsh."""
    mean = rng.gauss(0, 0.7) + _normal(rng, 3, 1) * 0.6 * rng.random()
    return (mean[..., None] + texture * rng.choice((-1, 1)) * _log_uniform(rng, 0.35, 2.2)).sigmoid()


def _normal(rng: Random, rows: int, columns: int) -> Tensor:
    return torch.tensor([[rng.gauss(0, 1) for _ in range(columns)] for _ in range(rows)])


def _log_uniform(rng: Random, low: float, high: float) -> float:
    return math.exp(rng.uniform(math.log(low), math.log(high)))
