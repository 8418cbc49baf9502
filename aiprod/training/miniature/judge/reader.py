"""Judge whether a clip of the demo model shows what its caption says. No learned weights are used.

The demo model learns from synthetic clips of moving shapes, which a renderer draws. This module finds a clip's
background, tracks the objects ("things"), and fits the motions and the camera move that explain the tracks. In the
audio it finds the clicks of bounces. A clip is "clean" if it looks like the renderer's output, within the limits below.
Other clips are refused: all attributes of their captions, such as shape and colour, count as wrong.

A camera move cannot always be seen:

- Over a plain background, a moving camera looks like moving objects. The camera is then reported as "static", unless
  only a moving camera explains the tracks. An example is an object that both spins and drifts.
- For the same reason, `score` does not judge the camera over a plain background. It assumes the caption's camera move,
  and judges the objects' motions under that assumption.
- Diagonal stripes in the background move alike under "jib up" and "dolly left", and also under "jib down" and
  "dolly right". The objects' motion then decides between the two moves.
"""

import math
from dataclasses import dataclass, field, replace
from functools import cache

import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from aiprod.training.miniature.judge.background import BackgroundReading, camera_path, read_background
from aiprod.training.miniature.judge.segmentation import downscale_frames, find_objects
from aiprod.training.miniature.judge.tracker import BLUR_SIGMAS, SYMMETRY, Track, draw_shape, shape_area, track_objects
from aiprod.training.miniature.world.scenes import MOTIONS, SIZES, SPEEDS

# The following constants are the max errors of a clean clip. Lengths are in frame heights, colours in 8-bit levels.

# The max distance of an object's colour from its colour in the renderer's palette.
# A half-and-half blend with the background is at least 47 away, so such a blend is refused.
MAX_COLOUR_ERROR = 36.0
MAX_PATH_ERROR = 0.06  # RMS error of the fitted motion's positions
MAX_SCALE_ERROR = 0.15  # RMS error in the logarithm of the size
# The RMS error of the rotation, in radians. Angles are first multiplied by the shape's order of symmetry (4 for a square),
# since a square that is turned by 90 degrees looks the same. Random angles give 1.4.
MAX_ANGLE_ERROR = 0.9
MAX_BLUR = 1.1  # sigma of an object's blur, in pixels of a frame 64 pixels high
MAX_WRONG_PIXELS = 0.15  # fraction of an object's pixels that are clearly wrong, in frames where it is unoccluded
MAX_WRONG_PIXELS_OCCLUDED = 0.25  # the same, in frames where it is partly hidden
MAX_AMBIGUOUS_FRAMES = 0.2  # fraction of the frames in which an object looks more like another shape
UNEXPLAINED_DISTANCE = 35.0  # a pixel is unexplained if its colour is this far from every known colour and blend
MAX_UNEXPLAINED = 0.15  # number of unexplained pixels, relative to the objects' area
_PHASES = 40  # number of starting phases that are tried for periodic motions


@dataclass(frozen=True)
class ObjectReading:
    """Describes one object of a clip. `track` has the object's centre (x, y) in pixels for each frame, or nan where it was not found."""

    shape: str
    colour: str
    size: str
    motion: str
    speed: str | None
    track: Float[Tensor, "T 2"]


@dataclass(frozen=True)
class ClipReading:
    """Describes what a clip shows."""

    things: tuple[ObjectReading, ...]
    background: str
    pattern: str
    camera: str
    # The relation of two objects, or None for a single object. "left of" and "above" say where `things[0]` is.
    # But "in front of" says that `things[1]` is in front, because the farther object comes first, as in the renderer's `Scene`.
    relation: str | None
    refused: str | None  # why the clip is not clean, or None
    # For each camera move that is consistent with the clip: the objects with the motions that they have under that move.
    objects_by_camera: dict[str, tuple[ObjectReading, ...]] = field(default_factory=dict)


# --- fitting motions to tracks
@dataclass(frozen=True)
class _MotionFit:
    """The motion that fits a track best under one camera, and the root mean square errors of path, scale and angle."""

    motion: str
    speed: str
    offsets: Float[Tensor, "T 4"]
    origin: Float[Tensor, "4"]
    path: float
    scale: float
    angle: float
    cost: float


@cache
def _motion_candidates(num_frames: int, frame_rate: float) -> tuple[list[tuple[str, str]], Float[Tensor, "G T 4"]]:
    """Return all motions and speeds of the world, with their offsets (x, y, log scale, angle) over time."""
    t = torch.arange(num_frames) / frame_rate
    names = list[tuple[str, str]]()
    offsets = list[Tensor]()
    for motion, move in MOTIONS.items():
        for speed in SPEEDS[:1] if motion == "stays still" else SPEEDS:
            for phase in torch.arange(_PHASES) / _PHASES if motion in ("bounces", "orbits") else (0.0,):
                pose = move(t, speed, float(phase))
                names.append((motion, speed))
                offsets.append(torch.stack([pose.x, pose.y, pose.scale.log(), pose.angle], dim=-1))
    return names, torch.stack(offsets)


def _fit_motion(track: Track, *, shift: Tensor, zoom: Tensor, frame_rate: float) -> _MotionFit:
    """Find the motion that explains a track best after removing the camera's motion."""
    names, offsets = _motion_candidates(len(track.poses), frame_rate)
    seen = ~track.poses[:, 0].isnan()
    x, y, radius, angle = track.poses[seen].unbind(dim=1)
    zoom = zoom[seen]
    shift = shift[:, seen]
    world = torch.stack([x / zoom - shift[0], y / zoom - shift[1], (radius / zoom).log(), angle], dim=-1)
    rest = world - offsets[:, seen]
    weight = (track.visible_fraction[seen].square() / track.visible_fraction[seen].square().sum())[
        :, None
    ]  # poses of half-hidden things are uncertain
    origin = (rest * weight).sum(dim=1)
    miss = ((rest - origin[:, None]).square() * weight).sum(dim=1)
    symmetry = SYMMETRY[track.shape]
    phase = (rest[..., 3] * symmetry).unsqueeze(-1)  # angles repeat with the shape's symmetry
    mean = torch.cat([phase.cos(), phase.sin()], dim=-1)
    mean = (mean * weight).sum(dim=1)
    spread = (2 * (1 - mean.norm(dim=-1))).clamp(min=0)
    origin = torch.cat([origin[:, :3], torch.atan2(mean[:, 1], mean[:, 0])[:, None] / max(symmetry, 1)], dim=1)
    cost = (miss[:, 0] + miss[:, 1]) / 0.01**2 + miss[:, 2] / 0.04**2 + spread / 0.4**2
    if symmetry == 0:
        cost = cost + torch.tensor([math.inf if motion == "spins" else 0.0 for motion, _ in names])
    best = int(cost.argmin())
    path = (miss[best, 0] + miss[best, 1]).sqrt()
    scale = miss[best, 2].sqrt()
    angle = spread[best].sqrt()
    return _MotionFit(*names[best], offsets[best], origin[best], path.item(), scale.item(), angle.item(), cost[best].item())


@dataclass(frozen=True)
class _CameraFit:
    """A camera, and the best motion of each thing under it."""

    camera: str
    shift: Float[Tensor, "2 T"]
    zoom: Float[Tensor, " T"]
    fits: tuple[_MotionFit, ...]

    @property
    def cost(self) -> float:
        return sum(fit.cost for fit in self.fits)


def _fit_cameras(tracks: list[Track], background: BackgroundReading, *, t: Tensor, frame_rate: float) -> list[_CameraFit]:
    """Fit the tracks under each possible camera; the best fit comes first, and a static camera before equally good ones."""
    options = []
    for camera, pace in background.cameras:
        shift, zoom = camera_path(camera, t, speed=pace)
        fits = tuple(_fit_motion(track, shift=shift, zoom=zoom, frame_rate=frame_rate) for track in tracks)
        options.append(_CameraFit(camera, shift, zoom, fits))
    minimum = min(option.cost for option in options)

    def rank(option: _CameraFit) -> float:
        good = option.camera == "static" and option.cost < max(4 * minimum, 2.0 * len(tracks))
        return -1.0 if good else option.cost

    return sorted(options, key=rank)


# --- defects
def _count_missing(track: Track, fit: _MotionFit, explanation: _CameraFit) -> int:
    """Count the frames in which the thing should be visible but is missing or unrecognizable."""
    x, y, log_radius, angle = (fit.origin + fit.offsets).unbind(dim=1)
    shift, zoom = explanation.shift, explanation.zoom
    poses = torch.stack([(x + shift[0]) * zoom, (y + shift[1]) * zoom, log_radius.exp() * zoom, angle], dim=-1)
    height, width = track.occlusion_mask.shape[1:]
    expected = (draw_shape(track.shape, poses, height=height, width=width, blur=BLUR_SIGMAS[0]) * ~track.occlusion_mask).sum((1, 2))
    enough = torch.where(track.occlusion_mask.any(dim=2).any(dim=1), 30.0, 16.0)  # pixels, more than a soft edge can hide
    complete = shape_area(track.shape) * (poses[:, 2] * height).square()
    lost = track.poses[:, 0].isnan() & (expected > 0.6 * complete)
    return int(((expected > enough) & ((track.visible_area < 0.4 * expected) | lost)).sum())


def _track_defect(track: Track) -> str | None:
    """Return why a thing is not drawn cleanly, or None."""
    if track.colour_error > MAX_COLOUR_ERROR:
        return f"an object {track.colour_error:.0f} colour levels away from {track.colour}"
    if track.blur > MAX_BLUR:
        return f"a blurred {track.shape}"
    if track.ambiguous_fraction > MAX_AMBIGUOUS_FRAMES:
        return f"a {track.shape} that is another shape in {track.ambiguous_fraction:.0%} of the frames"
    hidden = track.occlusion_mask.any(dim=2).any(dim=1)
    plainly = track.wrong_pixel_fraction[(track.visible_fraction > 0.4) & ~hidden & (track.visible_area > 12)]
    partly = track.wrong_pixel_fraction[(track.visible_fraction > 0.5) & hidden]
    if len(plainly) + len(partly) < 4:
        return "an object that is hardly ever seen"
    if (len(plainly) and plainly.quantile(0.9) > MAX_WRONG_PIXELS) or (len(partly) and partly.quantile(0.7) > MAX_WRONG_PIXELS_OCCLUDED):
        return f"a {track.shape} with a wrong outline"
    return None


def _fit_defect(fit: _MotionFit) -> str | None:
    if fit.path > MAX_PATH_ERROR or fit.scale > MAX_SCALE_ERROR or fit.angle > MAX_ANGLE_ERROR:
        off = f"{fit.path:.2f} heights, {fit.scale:.2f} log size, {fit.angle:.2f} turns"
        return f"a motion of no kind (nearest {fit.motion}, off by {off})"
    return None


def _first_defect(tracks: list[Track], best: _CameraFit, unexplained: Float[Tensor, "T H W"]) -> str | None:
    """Return the first reason why the clip is not clean, or None."""
    covered = torch.stack([track.visible_area for track in tracks]).sum(dim=0).clamp(min=20)
    strange = (unexplained > UNEXPLAINED_DISTANCE).sum((1, 2)) / covered
    if strange.quantile(0.9) > MAX_UNEXPLAINED:
        return "pixels of no known colour"
    for track, fit in zip(tracks, best.fits, strict=True):
        if defect := _track_defect(track) or _fit_defect(fit):
            return defect
        if missing := _count_missing(track, fit, best):
            return f"a {track.shape} that is absent in {missing} frames"
    return None


# --- reading a clip
def read_clip(frames: UInt8[Tensor, "T H W 3"], *, frame_rate: float) -> ClipReading:
    """Read a clip of the procedural world."""
    t = torch.arange(len(frames)) / frame_rate
    pixels = downscale_frames(frames)
    background = read_background(pixels, t=t)
    nothing = ClipReading((), background.name, background.pattern, "static", None, background.defect)
    if background.defect:
        return nothing
    masks, unexplained = find_objects(pixels, background)
    if not masks:
        return replace(nothing, refused="no object in a colour of this world")
    tracks = track_objects(masks)
    if any(track.poses[:, 0].isfinite().sum() < min(4, len(frames)) for track in tracks):
        return replace(nothing, refused="an object that is hardly ever seen")
    options = _fit_cameras(tracks, background, t=t, frame_rate=frame_rate)
    relation, order = _relate(tracks)

    def name(option: _CameraFit) -> tuple[ObjectReading, ...]:
        return tuple(_read_thing(tracks[index], option.fits[index], frames.shape[1], frames.shape[2]) for index in order)

    under = {option.camera: name(option) for option in options if not any(map(_fit_defect, option.fits))}
    defect = _first_defect(tracks, options[0], unexplained)
    return ClipReading(name(options[0]), background.name, background.pattern, options[0].camera, relation, defect, under)


def _read_thing(track: Track, fit: _MotionFit, height: int, width: int) -> ObjectReading:
    radius = fit.origin[2].item()
    size = min(SIZES, key=lambda name: abs(math.log(SIZES[name]) - radius))
    speed = None if fit.motion == "stays still" else fit.speed
    centre = track.poses[:, :2] * height + torch.tensor([width / 2, height / 2])
    return ObjectReading(track.shape, track.colour, size, fit.motion, speed, centre)


def _relate(tracks: list[Track]) -> tuple[str | None, tuple[int, ...]]:
    """Return the relation of two things, and the order in which it holds."""
    if len(tracks) < 2:
        return None, (0,)
    if tracks[0].occlusion_mask.any():
        return "in front of", (0, 1)
    dx, dy = (tracks[1].poses - tracks[0].poses)[:, :2].nanmean(dim=0).tolist()
    across = abs(dx) >= abs(dy)
    offset = dx if across else dy
    order = (0, 1) if offset >= 0 else (1, 0)
    return "left of" if across else "above", order


# --- scoring a reading
OPPOSITES = {"left of": "right of", "above": "below"}


def score(reading: ClipReading, attributes: dict[str, str]) -> dict[str, bool]:
    """Return for each stated attribute whether the clip shows it; all are wrong in a refused clip.

    Slots without a number belong to the first object of the relation, slots ending in `_2` to the second. With an object that the caption
    does not state, the object's attributes are wrong. Left out: the speed of a thing that should stay still, and the camera over a plain
    background.
    """
    slots = [slot for slot in attributes if not _unjudgeable(slot, reading, attributes)]
    if reading.refused:
        return dict.fromkeys(slots, False)
    asked_two = any(slot.endswith("_2") or slot == "relation" for slot in attributes)
    if len(reading.things) > 1 and not asked_two:
        return {slot: slot in _SCENE_SLOTS and getattr(reading, slot) == attributes[slot] for slot in slots}
    if reading.pattern == "plain":
        reading = replace(reading, things=reading.objects_by_camera.get(attributes.get("camera", ""), reading.things))
    asked = {slot: attributes[slot] for slot in slots}
    results = [_score_as(reading, pair, relation, asked) for pair, relation in _assignments(reading)]
    return max(results, key=lambda result: sum(result.values()))


_SCENE_SLOTS = ("background", "pattern", "camera")


def _unjudgeable(slot: str, reading: ClipReading, attributes: dict[str, str]) -> bool:
    if slot.startswith("speed"):
        return attributes.get(slot.replace("speed", "motion")) == "stays still"
    return slot == "camera" and attributes.get("pattern", reading.pattern) == "plain" and reading.pattern == "plain"


def _assignments(reading: ClipReading) -> list[tuple[tuple[ObjectReading, ...], str | None]]:
    """Return the ways to assign the things to the first and second object, each with the relation that then holds."""
    if len(reading.things) < 2:
        return [(reading.things, None)]
    first, second = reading.things
    if reading.relation == "in front of":
        return [((second, first), "in front of"), ((first, second), None)]
    return [((first, second), reading.relation), ((second, first), OPPOSITES[reading.relation or "left of"])]


def _score_as(reading: ClipReading, things: tuple[ObjectReading, ...], relation: str | None, attributes: dict[str, str]) -> dict[str, bool]:
    def shows(slot: str, value: str) -> bool:
        if slot in _SCENE_SLOTS:
            return getattr(reading, slot) == value
        if slot == "relation":
            return relation == value
        index = 1 if slot.endswith("_2") else 0
        return index < len(things) and getattr(things[index], slot.removesuffix("_2")) == value

    return {slot: shows(slot, value) for slot, value in attributes.items()}


# --- finding clicks in the audio
CLICK_BAND = 1500.0  # Hz: clicks ring above it, tones and ambiences lie below
CLICK_GAP = 0.15  # seconds; no thing bounces faster
_HOP = 0.0025  # seconds


def find_onsets(waveform: Float[Tensor, "C S"], *, sample_rate: int) -> tuple[float, ...]:
    """Return the times in seconds of all clicks: where the energy above the tones exceeds what is usual in the clip."""
    mono = waveform.float().mean(dim=0)
    spectrum = torch.fft.rfft(mono)
    spectrum[torch.fft.rfftfreq(len(mono), 1 / sample_rate) < CLICK_BAND] = 0
    hop = max(round(_HOP * sample_rate), 1)
    energy = torch.fft.irfft(spectrum, n=len(mono)).square().unfold(0, 2 * hop, hop).mean(dim=1)
    if not len(energy):
        return ()
    loud = max(10 * energy.median().item(), 0.1 * energy.max().item(), 1e-4)
    onsets: list[float] = []
    for index in (energy > loud).nonzero()[:, 0].tolist():
        time = (index + 1) * hop / sample_rate
        if not onsets or time - onsets[-1] > CLICK_GAP:
            onsets.append(time)
    return tuple(onsets)
