"""Generate random textures with the statistics of photographs, and silhouettes to cut from them. No real image is used.

`layers.py` moves these cut-outs over each other, to make training clips for the optical flow network.
"""

import math
from collections.abc import Callable
from random import Random

import numpy as np
import torch
from einops import einsum, rearrange
from jaxtyping import Float
from PIL import Image, ImageDraw
from torch import Tensor

SIDE = 192  # side of a texture, in pixels
Texture = Float[Tensor, "3 SIDE SIDE"]


def _noise(rng: Random, *, slope: float, stretch: float = 1.0) -> Texture:
    """Return noise of variance 1 whose spectrum falls as 1 / frequency**slope. Photographs have a slope of about 1.

    A `stretch` above 1 lengthens the noise's features vertically.
    """
    white = torch.randn(3, SIDE, SIDE, generator=torch.Generator().manual_seed(rng.getrandbits(62)))
    frequency = torch.hypot(torch.fft.fftfreq(SIDE)[:, None] * stretch, torch.fft.rfftfreq(SIDE)).clamp(min=1 / SIDE)
    return _standardized(torch.fft.irfft2(torch.fft.rfft2(white) / frequency**slope))


def _standardized(texture: Texture) -> Texture:
    """Give each channel a mean of 0, and the whole texture a standard deviation of 1."""
    centred = texture - texture.mean(dim=(1, 2), keepdim=True)
    return centred / centred.std().clamp(min=1e-6)


def _draw_shape(draw: ImageDraw.ImageDraw, rng: Random, *, x: float, y: float, radius: float, fill: tuple[int, ...] | int) -> None:
    """Draw a random shape around (x, y): an ellipse (35% of the time), a polygon (45%) or a bar (20%)."""
    kind = rng.random()
    if kind < 0.35:
        half_height = radius * rng.uniform(0.4, 1)
        draw.ellipse((x - radius, y - half_height, x + radius, y + half_height), fill=fill)
    elif kind < 0.8:
        # 3 to 8 corners, each as (distance from the centre, angle). Sorting the angles orders them around the centre.
        corners = [(rng.uniform(0.5, 1.2) * radius, angle) for angle in sorted(rng.uniform(0, math.tau) for _ in range(rng.randint(3, 8)))]
        draw.polygon([(x + distance * math.cos(angle), y + distance * math.sin(angle)) for distance, angle in corners], fill=fill)
    else:
        angle = rng.uniform(0, math.tau)
        right = 2 * radius * math.cos(angle)
        down = 2 * radius * math.sin(angle)
        thickness = max(round(radius * rng.uniform(0.05, 0.4)), 1)
        draw.line((x - right, y - down, x + right, y + down), fill=fill, width=thickness)


def _leaves(rng: Random) -> Texture:
    """Draw shapes of all sizes that cover each other: the dead leaves model of natural images (Lee, Mumford & Huang 2001)."""
    canvas = Image.new("RGB", (2 * SIDE, 2 * SIDE), (128, 128, 128))  # halved afterwards, which antialiases
    draw = ImageDraw.Draw(canvas)
    smallest = rng.choice((3, 4, 6, 10, 16))
    # Radii follow a power law from `smallest` up. The smaller the shapes, the more are needed to cover the canvas.
    for _ in range(round(rng.uniform(8000, 25000) / smallest**1.6)):
        radius = min(smallest / (1 - rng.random()) ** 0.55, SIDE / 2)
        colour = tuple(rng.randbytes(3))
        _draw_shape(draw, rng, x=rng.uniform(0, 2 * SIDE), y=rng.uniform(0, 2 * SIDE), radius=radius, fill=colour)
    return _standardized(rearrange(torch.from_numpy(np.array(canvas.reduce(2))).float(), "h w c -> c h w"))


def _clouds(rng: Random) -> Texture:
    return _noise(rng, slope=rng.uniform(0.6, 1.7))


def _fibres(rng: Random) -> Texture:
    return _noise(rng, slope=rng.uniform(0.8, 1.6), stretch=rng.uniform(3, 10))


def _patches(rng: Random) -> Texture:
    return _standardized((_noise(rng, slope=rng.uniform(1.4, 2.4)) * rng.uniform(3, 20)).tanh())


def _tiles(rng: Random) -> Texture:
    """Uneven stripes or a grid, as of fences and walls, in which the nearest match may be the wrong one."""
    positions = torch.arange(SIDE)
    bent = _noise(rng, slope=2.5) * rng.uniform(0, 2)
    rows, columns = ((at * math.tau / rng.uniform(6, 40) + bent).sin().mul(3).tanh() for at in (positions[:, None], positions))
    return _standardized(rows + rng.choice((0, 1)) * columns + 0.5 * _leaves(rng))


KINDS: tuple[Callable[[Random], Texture], ...] = (_leaves, _leaves, _leaves, _leaves, _clouds, _clouds, _fibres, _patches, _tiles)


def draw_texture(rng: Random) -> Texture:
    """Return a texture around 0. As in photographs, brightness varies more than colour, and some parts have hardly any contrast."""
    texture = rng.choice(KINDS)(rng) + rng.uniform(0.25, 0.8) ** 2 * rng.choice(KINDS)(rng)
    contrast = (_noise(rng, slope=2.5)[:1] * rng.uniform(0, 3) + 0.5).sigmoid()
    texture = texture * contrast + rng.uniform(0, 0.6) * _noise(rng, slope=2.5)
    saturation = rng.random() ** 2
    colours = torch.tensor([[1 + rng.gauss(0, 0.4 * saturation), rng.gauss(0, saturation), rng.gauss(0, saturation)] for _ in range(3)])
    return _standardized(einsum(colours, texture, "rgb c, c h w -> rgb h w"))


def draw_silhouette(rng: Random) -> Float[Tensor, "1 SIDE SIDE"]:
    """Return how much of each pixel a few shapes around the middle cover."""
    canvas = Image.new("L", (2 * SIDE, 2 * SIDE))
    for _ in range(rng.randint(1, 5)):
        x, y = (SIDE * rng.uniform(0.75, 1.25) for _ in range(2))
        _draw_shape(ImageDraw.Draw(canvas), rng, x=x, y=y, radius=SIDE * rng.uniform(0.12, 0.4), fill=255)
    return torch.from_numpy(np.array(canvas.reduce(2)))[None] / 255
