"""Recognize the background of a synthetic clip from its pixels: its colour, its pattern and the camera's motion.

Lengths are fractions of the frame's height, and the frame's centre is the origin, as in `world/scenes.py`. Colour distances are
in 8-bit levels. A patterned background has two tones, a dark and a light one.
"""

import math
from dataclasses import dataclass

import torch
from jaxtyping import Bool, Float
from torch import Tensor

from aiprod.training.miniature.world.render import PATTERN_DISTANCES, PATTERN_PERIOD
from aiprod.training.miniature.world.scenes import BACKGROUNDS, CAMERAS, PATTERNS
from aiprod_components.miniature.palette import lighter

MAX_BACKGROUND_DISTANCE = 22.0  # a pixel is background if its colour is within this distance of some blend of the two tones
# The max distance of a measured tone from the tone that the renderer draws. It is low enough to reject a half-and-half
# mix of two background colours, which is 32 away.
MAX_TONE_ERROR = 20.0
CAMERA_SPEEDS = (0.5, 0.75, 1.0, 1.25, 1.5)  # multiples of the renderer's camera speed to try; a generated clip may be slower or faster
_MIN_CORRELATION = 0.5  # min correlation between the pixels and the best of the known patterns

Cameras = tuple[tuple[str, float], ...]  # (camera move, speed from CAMERA_SPEEDS) pairs


@dataclass(frozen=True)
class BackgroundReading:
    """Describes a clip's background, and all camera moves that explain how the background moves.

    Several moves may fit: a plain background fits every move, and diagonal stripes move alike under "jib up" and
    "dolly left". `reader.py` then chooses among them by the objects' motion.
    """

    name: str  # the background's colour, a key of BACKGROUNDS
    pattern: str
    cameras: Cameras
    tones: Float[Tensor, "2 3"]  # the measured dark and light colours; equal for a plain background
    defect: str | None  # why the background is not one that the renderer draws, or None


def distance_to_tones(pixels: Float[Tensor, "... 3"], tones: Float[Tensor, "2 3"]) -> tuple[Tensor, Float[Tensor, "... 3"]]:
    """Return each pixel's distance from the nearest blend of the two tones, and that blend's colour."""
    line = tones[1] - tones[0]
    fraction = (((pixels - tones[0]) @ line) / (line @ line).clamp(min=1e-6)).clamp(0, 1)
    base = tones[0] + fraction[..., None] * line
    return (pixels - base).norm(dim=-1), base


def camera_path(camera: str, t: Float[Tensor, " T"], *, speed: float) -> tuple[Float[Tensor, "2 T"], Float[Tensor, " T"]]:
    """Return a camera move's shift and zoom at the times `t`, in seconds. A point x of the world appears at (x + shift) * zoom.

    `speed` is the camera's speed relative to the renderer's.
    """
    across, down, zoom = CAMERAS[camera]
    return torch.stack([across * t, down * t]) * speed, torch.exp(zoom * speed * t)


def read_background(pixels: Float[Tensor, "T H W 3"], *, t: Float[Tensor, " T"]) -> BackgroundReading:
    """Find the background that most pixels belong to, its pattern, and the cameras that explain the pattern's motion."""
    palettes = {name: _palette_tones(name) for name in BACKGROUNDS}
    sample = pixels[:: max(len(pixels) // 8, 1)]
    fractions = {
        name: (distance_to_tones(sample, tones)[0] < MAX_BACKGROUND_DISTANCE).float().mean().item() for name, tones in palettes.items()
    }
    name = max(fractions, key=lambda key: fractions[key])
    distance, base = distance_to_tones(pixels, palettes[name])
    is_background = distance < MAX_BACKGROUND_DISTANCE
    dark, light = palettes[name]
    fraction = ((base - dark) @ (light - dark)) / ((light - dark) @ (light - dark))
    patterned = (fraction[is_background] > 0.5).float().mean().item() > 0.1
    tones = torch.stack(
        [_middle(pixels[is_background & (fraction < 0.35)], dark), _middle(pixels[is_background & (fraction > 0.65)], light)]
    )
    if not patterned:
        tones = torch.stack([_middle(pixels[is_background], dark)] * 2)
    off = max((tones[0] - dark).norm().item(), (tones[1] - light).norm().item() if patterned else 0.0)
    anything = tuple((camera, 1.0) for camera in CAMERAS)
    pattern, cameras, match = _read_pattern(fraction, is_background, t=t) if patterned else ("plain", anything, 1.0)
    defect = None
    if fractions[name] < 0.35:
        defect = "no background of this world"
    elif is_background.float().mean(dim=(1, 2)).min() < 0.25:
        defect = f"a background that is not {name} throughout"
    elif off > MAX_TONE_ERROR:
        defect = f"a background {off:.0f} colour levels away from {name}"
    elif match < _MIN_CORRELATION:
        defect = f"a background that follows no pattern and camera (best match {match:.2f})"
    return BackgroundReading(name, pattern, cameras, tones, defect)


def _palette_tones(name: str) -> Float[Tensor, "2 3"]:
    dark = torch.tensor(BACKGROUNDS[name], dtype=torch.float32)
    return torch.stack([dark, lighter(dark)])


def _middle(pixels: Float[Tensor, "N 3"], default: Tensor) -> Tensor:
    return pixels.median(dim=0).values if len(pixels) else default


def _read_pattern(fraction: Float[Tensor, "T H W"], behind: Bool[Tensor, "T H W"], *, t: Tensor) -> tuple[str, Cameras, float]:
    """Return the pattern, the cameras that fit it, and the correlation with the predicted fraction of the light tone.

    The pattern's offset is read from the first frame, in which no camera has moved yet.
    """
    steps = torch.arange(8) * PATTERN_PERIOD / 8
    offsets = [(x, y) for x in steps.tolist() for y in steps.tolist()]
    still = [(pattern, offset, "static", 1.0) for pattern in PATTERNS[1:] for offset in offsets]
    pattern, offset, _, _ = max(still, key=lambda guess: _correlation(guess, fraction[:1, ::2, ::2], behind[:1, ::2, ::2], t=t[:1]))
    fine = [(pattern, (offset[0] + dx / 64, offset[1] + dy / 64), "static", 1.0) for dx in (-1, 0, 1) for dy in (-1, 0, 1)]
    offset = max(fine, key=lambda guess: _correlation(guess, fraction[:1], behind[:1], t=t[:1]))[1]
    few = slice(None, None, max(len(t) // 8, 1))
    scores = {}
    for camera in CAMERAS:
        guesses = {(pattern, offset, camera, pace) for pace in (CAMERA_SPEEDS if camera != "static" else (1.0,))}
        paced = {guess[3]: _correlation(guess, fraction[few, ::2, ::2], behind[few, ::2, ::2], t=t[few]) for guess in guesses}
        scores[camera] = max((match, pace) for pace, match in paced.items())
    best = max(scores.values())[0]
    return pattern, tuple((camera, pace) for camera, (match, pace) in scores.items() if match > best - 0.03), best


def _correlation(guess: tuple[str, tuple[float, float], str, float], fraction: Tensor, behind: Tensor, *, t: Tensor) -> float:
    """Correlate the light tone's fraction, where the background is visible, with the prediction of (pattern, offset, camera, pace)."""
    pattern, (off_x, off_y), camera, pace = guess
    height, width = fraction.shape[1:]
    shift, zoom = camera_path(camera, t, speed=pace)
    y = ((torch.arange(height) + 0.5) / height - 0.5)[:, None]
    x = ((torch.arange(width) + 0.5 - width / 2) / height)[None, :]
    zoom = zoom[:, None, None]
    distance = PATTERN_DISTANCES[pattern](x / zoom - shift[0, :, None, None] - off_x, y / zoom - shift[1, :, None, None] - off_y) * zoom
    predicted = (0.5 - distance * height).clamp(0, 1)[behind]
    seen = fraction[behind]
    if len(seen) < 16:
        return 0.0
    predicted = predicted - predicted.mean()
    seen = seen - seen.mean()
    return ((predicted * seen).mean() / math.sqrt(predicted.square().mean() * seen.square().mean() + 1e-9)).item()
