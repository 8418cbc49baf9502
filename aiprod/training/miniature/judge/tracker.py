"""Recognize the shape of each object in a synthetic clip, and track its pose over time.

This package, the judge, uses the tracks to check that a generated clip shows the shapes and motions of its prompt.

A fully visible object is compared with a template of each shape, placed at the object's centre of mass.
For an object that is cut off or occluded, the tracker draws a shape and adjusts its pose until the drawing matches the frame.

Lengths are fractions of the frame's height, and the frame's centre is the origin, as in `world/scenes.py`.
"""

import math
from dataclasses import dataclass, replace
from functools import cache

import numpy as np
import torch
import torch.nn.functional as F
from einops import rearrange, reduce
from jaxtyping import Bool, Float
from scipy import ndimage
from torch import Tensor

from aiprod.training.miniature.judge.segmentation import ObjectMask, dilate, keep_largest_blob
from aiprod.training.miniature.world.render import SHAPE_DISTANCES
from aiprod.training.miniature.world.scenes import SHAPES

# A generated clip may be blurred, so shapes are matched at each of these Gaussian blurs. The values are sigmas, in pixels of
# a frame 64 pixels high. The first is as sharp as a rendered clip, and the last is too blurred to be of use.
BLUR_SIGMAS = (0.4, 0.7, 1.0, 1.4, 2.0, 2.8)
OCCLUSION_MARGIN = 1  # pixels around an occluding object in which its colour mixes with others
EDGE_WIDTH = 1.2  # width in pixels of a rendered edge
# Order of each shape's rotational symmetry; 0 for round shapes.
SYMMETRY = {"ball": 0, "square": 4, "triangle": 3, "star": 5, "ring": 0, "cross": 4}
_ANGLES = 72  # shapes are compared on a polar grid with this many angles
_RINGS = 14  # number of rings of the polar grid

# The next two constants are multiples of the "disc radius": the radius of a disc that has the same area as the shape.
_GRID_RADIUS = 1.75  # the radius of the polar grid
# The templates are blurred in advance with each of these sigmas. To match an object at one of BLUR_SIGMAS, that sigma is
# divided by the object's disc radius, and the template with the nearest blur is used.
_RELATIVE_BLURS = tuple(0.03 * 1.25**step for step in range(14))


@dataclass(frozen=True)
class Track:
    """Describes one object over time. Poses are (x, y, radius, angle), and nan where the object is not visible."""

    colour: str
    colour_error: float  # distance of the measured colour from the palette colour `colour`
    shape: str
    poses: Float[Tensor, "T 4"]
    visible_area: Float[Tensor, " T"]  # the object's visible area, in pixels of a frame 64 pixels high
    visible_fraction: Float[Tensor, " T"]  # visible fraction of the object
    occlusion_mask: Bool[Tensor, "T H W"]  # pixels where the clip's second object, if it has one, may occlude this object
    wrong_pixel_fraction: Float[Tensor, " T"]  # the number of pixels that differ clearly from the ideal shape, divided by the shape's area
    blur: float  # sigma in pixels; 0 if the object is never fully visible
    ambiguous_fraction: float  # fraction of the frames that look more like another shape


# --- matching shapes and poses
@cache
def shape_area(shape: str) -> float:
    """Return the area of a shape of radius 1."""
    # Sample the square from -1 to 1, whose area is 4, at 1024 x 1024 points. Inside the shape, the signed distance is negative.
    grid = (torch.arange(1024) + 0.5) / 512 - 1
    return 4 * (SHAPE_DISTANCES[shape](grid[None, :], grid[:, None]) < 0).float().mean().item()


def _grid(height: int, width: int) -> tuple[Tensor, Tensor]:
    """Return the x (a row) and the y (a column) of the pixels' centres, in frame heights from the frame's centre."""
    return ((torch.arange(width) + 0.5 - width / 2) / height)[None, :], ((torch.arange(height) + 0.5) / height - 0.5)[:, None]


def draw_shape(shape: str, poses: Float[Tensor, "N 4"], *, height: int, width: int, blur: float) -> Float[Tensor, "N H W"]:
    """Draw a shape in given poses with the clip's blur; returns the coverage of each pixel."""
    grid_x, grid_y = _grid(height, width)
    x, y, radius, angle = (value[:, None, None] for value in poses.unbind(dim=1))
    cos, sin = torch.cos(angle), torch.sin(angle)
    u = ((grid_x - x) * cos + (grid_y - y) * sin) / radius
    v = ((grid_y - y) * cos - (grid_x - x) * sin) / radius
    sharp = (0.5 - SHAPE_DISTANCES[shape](u, v) * radius * height / EDGE_WIDTH).clamp(0, 1)
    if blur <= BLUR_SIGMAS[0]:
        return sharp
    kernel = torch.exp(-(torch.arange(-4, 5) ** 2) / (2 * (blur**2 - BLUR_SIGMAS[0] ** 2)))
    kernel = (kernel / kernel.sum())[None, None, None]
    return F.conv2d(F.conv2d(sharp[:, None], kernel, padding=(0, 4)), kernel.mT, padding=(4, 0))[:, 0]


@cache
def _polar() -> tuple[Float[Tensor, "R 1"], Float[Tensor, "R A"], Float[Tensor, "R A"]]:
    """Return the radii of rings around a centre, and x and y of the samples on them. Radius 1 is the disc of equal area."""
    rings = ((torch.arange(_RINGS) + 0.5) / _RINGS * _GRID_RADIUS)[:, None]
    angles = torch.arange(_ANGLES) * 2 * math.pi / _ANGLES
    return rings, rings * torch.cos(angles), rings * torch.sin(angles)


@cache
def _templates() -> Float[Tensor, "K S R A"]:
    """Sample every shape at every relative blur in polar coordinates."""
    _, u, v = _polar()
    extent, per_unit = 2.5, 32
    axis = (torch.arange(int(2 * extent * per_unit)) + 0.5) / per_unit - extent
    images = []
    for shape in SHAPES:
        radius = math.sqrt(math.pi / shape_area(shape))
        distance = SHAPE_DISTANCES[shape](axis[None, :] / radius, axis[:, None] / radius) * radius
        images.append((0.5 - distance * per_unit).clamp(0, 1).numpy())
    blurred = [[ndimage.gaussian_filter(image, blur * per_unit) for image in images] for blur in _RELATIVE_BLURS]
    where = torch.stack([u, v], dim=-1) / extent
    stack = torch.from_numpy(np.stack([np.stack(row) for row in blurred]))
    return F.grid_sample(stack, where[None].expand(len(stack), -1, -1, -1), align_corners=False)


@dataclass(frozen=True)
class ShapeMatch:
    """For each frame: centre of mass, distance to every shape, and the angle with that distance."""

    centre: Float[Tensor, "T 2"]
    distances: Float[Tensor, "T S"]
    angles: Float[Tensor, "T S"]
    blur: float


def match_shapes(alpha: Float[Tensor, "T H W"]) -> ShapeMatch:
    """Compare polar samples around the centre of mass with the templates, at the blur that fits the clip best."""
    height, width = alpha.shape[1:]
    grid_x, grid_y = _grid(height, width)
    mass = reduce(alpha, "t h w -> t", "sum")
    x = reduce(alpha * grid_x, "t h w -> t", "sum") / mass.clamp(min=1e-3)
    y = reduce(alpha * grid_y, "t h w -> t", "sum") / mass.clamp(min=1e-3)
    reach = (mass / math.pi).sqrt().clamp(min=1.0)  # radius in pixels of the disc of equal area
    rings, u, v = _polar()
    at_x = (x[:, None, None] + u * reach[:, None, None] / height) * 2 * height / width
    at_y = (y[:, None, None] + v * reach[:, None, None] / height) * 2
    samples = F.grid_sample(alpha[:, None], torch.stack([at_x, at_y], dim=-1), align_corners=False)[:, 0]
    options = []
    for blur in BLUR_SIGMAS:
        level = ((blur / reach / _RELATIVE_BLURS[0]).log() / math.log(1.25)).round().long().clamp(0, len(_RELATIVE_BLURS) - 1)
        distances, angles = _correlate(samples, _templates()[level], rings / rings.sum())
        options.append(ShapeMatch(torch.stack([x, y], dim=1), distances, angles, blur))
    return min(options, key=lambda option: option.distances[mass > 8].min(dim=1).values.mean().nan_to_num(math.inf).item())


def _correlate(samples: Float[Tensor, "T R A"], templates: Float[Tensor, "T S R A"], weight: Float[Tensor, "R 1"]) -> tuple[Tensor, Tensor]:
    """Return the smallest squared distance over all angles, relative to the template's energy, and its angle."""
    spectrum = torch.fft.rfft(samples * weight)[:, None] * torch.fft.rfft(templates).conj()
    overlap = torch.fft.irfft(spectrum.sum(dim=2), n=_ANGLES)
    best = overlap.max(dim=-1)
    energy = (templates.square() * weight).sum((2, 3))
    distances = ((samples.square() * weight).sum((1, 2))[:, None] + energy - 2 * best.values) / energy
    before, at, after = (overlap.gather(-1, ((best.indices + step) % _ANGLES)[..., None])[..., 0] for step in (-1, 0, 1))
    bend = (before - 2 * at + after).clamp(max=-1e-9)
    return distances, (best.indices + ((before - after) / (2 * bend)).clamp(-0.5, 0.5)) * 2 * math.pi / _ANGLES


def refine_poses(shape: str, poses: Float[Tensor, "N 4"], view: "View", *, rounds: int) -> Float[Tensor, "N 4"]:
    """Improve poses by Gauss-Newton steps until their drawing matches the view; `view.hold` keeps radius and angle near their start."""
    height, width = view.alpha.shape[1:]
    nudges = torch.tensor([0.3 / height, 0.3 / height, 0.3 / height, 0.03])
    limits = torch.tensor([2.0 / height, 2.0 / height, 2.0 / height, 0.25])
    hold = torch.diag(torch.tensor([0.05, 0.05, view.hold, view.hold]))
    first = poses
    for _ in range(rounds):
        now = draw_shape(shape, poses, height=height, width=width, blur=view.blur)
        slopes = [draw_shape(shape, poses + nudge, height=height, width=width, blur=view.blur) - now for nudge in torch.diag(nudges)]
        jacobian = rearrange(torch.stack(slopes, dim=-1) * view.known[..., None], "n h w p -> n (h w) p")
        error = rearrange((view.alpha - now) * view.known, "n h w -> n (h w) 1")
        normal = jacobian.mT @ jacobian
        pull = hold @ ((first - poses) / nudges)[..., None]
        damping = 0.05 * torch.diag_embed(normal.diagonal(dim1=1, dim2=2))
        # Not `solve`: MKL's batched LU can hang after `set_num_threads` (pytorch/pytorch#141358).
        factor, _ = torch.linalg.cholesky_ex(normal + damping + hold)
        step = torch.cholesky_solve(jacobian.mT @ error + pull, factor)
        poses = poses + (step[..., 0] * nudges).clamp(-limits, limits)
        poses = torch.cat([poses[:, :2], poses[:, 2:3].clamp(min=1.0 / height), poses[:, 3:]], dim=1)
    return poses


@dataclass(frozen=True)
class View:
    """Frames to fit a pose to: coverage, where it is known (1 or 0), blur, and how strongly radius and angle keep their start."""

    alpha: Float[Tensor, "N H W"]
    known: Float[Tensor, "N H W"]
    blur: float
    hold: float = 0.05

    def __getitem__(self, frames: slice | list[int]) -> "View":
        return View(self.alpha[frames], self.known[frames], self.blur, self.hold)


def wrong_pixel_fraction(shape: str, poses: Float[Tensor, "N 4"], view: View) -> Float[Tensor, " N"]:
    """Return clearly wrong pixels per covered pixel; noise and a slightly wrong blur do not count."""
    drawn = draw_shape(shape, poses, height=view.alpha.shape[1], width=view.alpha.shape[2], blur=view.blur)
    return (((drawn - view.alpha).abs() > 0.4) * view.known).sum((1, 2)) / (drawn * view.known).sum((1, 2)).clamp(min=12.0)


# --- tracking
def track_objects(masks: list[ObjectMask]) -> list[Track]:
    """Return the tracks of one or two things; where they overlap, the farther one first."""
    blobs = [keep_largest_blob(mask.alpha) for mask in masks]
    matches = [match_shapes(blob) for blob in blobs]
    nothing = torch.zeros_like(blobs[0], dtype=torch.bool)
    if len(masks) < 2:
        return [_track(masks[0], blobs[0], matches[0], nothing)]
    meets = (dilate(blobs[0] > 0.3, 1) & (blobs[1] > 0.3)).sum((1, 2)) > 2
    if not meets.any():
        return [_track(*parts, nothing) for parts in zip(masks, blobs, matches, strict=True)]
    far = _index_behind(masks, matches, meets)
    near = _track(masks[1 - far], blobs[1 - far], matches[1 - far], nothing)
    hidden = dilate(blobs[1 - far] > 0.2, OCCLUSION_MARGIN) & meets[:, None, None]
    behind = torch.where(meets[:, None, None], masks[far].alpha, blobs[far])
    as_blurred = replace(matches[far], blur=near.blur or matches[far].blur)  # a partly hidden outline would look like blur
    return [_track(masks[far], behind, as_blurred, hidden), near]


def _index_behind(masks: list[ObjectMask], matches: list[ShapeMatch], meets: Bool[Tensor, " T"]) -> int:
    """Return which of two overlapping things is behind: the one with a broken outline or, if unclear, the one that continues behind."""
    strange = [item.distances[meets].min(dim=1).values.median().item() for item in matches]
    if max(strange) > 4 * min(strange):
        return int(strange[1] > strange[0])
    frames = meets.nonzero()[:, 0][:3].tolist()
    covered = []
    for index, mask in enumerate(masks):
        other = masks[1 - index].alpha[frames]
        view = View(mask.alpha[frames], (~dilate(other > 0.2, 1)).float(), matches[index].blur)
        shape, poses = _guess_shape(view)
        drawn = draw_shape(shape, poses, height=other.shape[1], width=other.shape[2], blur=view.blur)
        covered.append((drawn * (other > 0.5)).sum().item())
    return int(covered[1] > covered[0])


def _track(mask: ObjectMask, blob: Tensor, match: ShapeMatch, hidden: Bool[Tensor, "T H W"]) -> Track:
    height, width = blob.shape[1:]
    mass = reduce(blob * ~hidden, "t h w -> t", "sum")
    frame_edge = torch.ones(height, width, dtype=torch.bool)
    frame_edge[1:-1, 1:-1] = False
    cut = ((blob > 0.3) & frame_edge).any(dim=2).any(dim=1)
    whole = ~cut & ~hidden.any(dim=2).any(dim=1) & (mass > 8)
    voters = whole & (mass > 25)
    view = View(blob, (~hidden).float(), match.blur)
    poses = torch.full((len(blob), 4), math.nan)
    doubt = 0.0
    if voters.sum() >= 2:
        index = int((match.distances * mass[:, None])[voters].mean(dim=0).argmin())
        shape = SHAPES[index]
        doubt = (match.distances[voters].min(dim=1).values + 0.02 < match.distances[voters, index]).float().mean().item()
        radius = (mass / shape_area(shape)).sqrt() / height
        direct = torch.cat([match.centre, radius[:, None], match.angles[:, index, None]], dim=1)
        poses = torch.where(whole[:, None], direct, math.nan)
    else:
        first = [index for index in range(len(blob)) if mass[index] > 12][:3]
        shape, fitted = _guess_shape(view[first]) if first else (SHAPES[0], poses[:0])
        poses[first] = fitted
    poses = _fill_gaps(shape, poses, view, mass)
    seen = ~poses[:, 0].isnan()
    fraction = (mass / (shape_area(shape) * (poses[:, 2] * height).square())).nan_to_num(0.0).clamp(0, 1)
    sample = (whole & seen).nonzero()[:, 0][:: max(int(whole.sum()) // 6, 1)]
    blur = _estimate_blur(shape, poses[sample], blob[sample]) if len(sample) else 0.0
    wrong = torch.full_like(mass, math.nan)
    wrong[seen] = wrong_pixel_fraction(shape, poses[seen], View(mask.alpha[seen], view.known[seen], blur or view.blur))
    return Track(mask.colour, mask.colour_error, shape, poses, mass, fraction, hidden, wrong, blur, doubt)


def _guess_shape(view: View) -> tuple[str, Float[Tensor, "N 4"]]:
    """Find the shape that fits best for a thing that is never fully visible, starting from the box around its visible part."""
    height, width = view.alpha.shape[1:]
    grid_x, grid_y = _grid(height, width)
    starts = []
    for seen in view.alpha > 0.5:
        xs = grid_x.expand(height, width)[seen]
        ys = grid_y.expand(height, width)[seen]
        if not len(xs):
            xs, ys = torch.zeros(1), torch.zeros(1)
        size = max((xs.max() - xs.min()).item(), (ys.max() - ys.min()).item(), 4 / height)
        starts.append(torch.stack([(xs.min() + xs.max()) / 2, (ys.min() + ys.max()) / 2, torch.tensor(size / 2), torch.tensor(0.0)]))
    fits = {shape: refine_poses(shape, torch.stack(starts), view, rounds=8) for shape in SHAPES}
    shape = min(SHAPES, key=lambda shape: _soft_errors(shape, fits[shape], view).sum().item())
    return shape, fits[shape]


def _soft_errors(shape: str, poses: Float[Tensor, "N 4"], view: View) -> Float[Tensor, " N"]:
    drawn = draw_shape(shape, poses, height=view.alpha.shape[1], width=view.alpha.shape[2], blur=view.blur)
    return ((drawn - view.alpha).square() * view.known).sum((1, 2))


def _fill_gaps(shape: str, poses: Float[Tensor, "T 4"], view: View, mass: Float[Tensor, " T"]) -> Float[Tensor, "T 4"]:
    """Fit the frames in which the thing is cut off or hidden, starting from the poses of neighbouring frames."""
    poses = poses.clone()
    height = view.alpha.shape[1]
    firm = View(view.alpha, view.known, view.blur, hold=1.0)
    minimum = torch.where(view.known.amin(dim=(1, 2)) < 1, 0.3, 0.15)  # a partly hidden thing is harder to fit than one cut by the frame
    for step in (1, -1):
        for index in range(len(poses))[::step]:
            before = index - step
            if not 0 <= before < len(poses) or not poses[index, 0].isnan() or poses[before, 0].isnan():
                continue
            if mass[index] < max(8.0, minimum[index] * shape_area(shape) * (poses[before, 2] * height).square()):
                continue
            starts = [poses[before]]
            if 0 <= before - step < len(poses) and not poses[before - step, 0].isnan():
                starts.append(poses[before] + _change(shape, poses[before - step], poses[before]))  # fails at a bounce, so both are tried
            here = firm[[index] * len(starts)]
            options = refine_poses(shape, _align(shape, torch.stack(starts), here), here, rounds=4)
            pose = options[_soft_errors(shape, options, here).argmin()]
            if abs(math.log(pose[2] / poses[before, 2])) < 0.15:  # a sudden change of size means that the fit is wrong
                poses[index] = pose
    return poses


def _change(shape: str, earlier: Float[Tensor, "4"], later: Float[Tensor, "4"]) -> Float[Tensor, "4"]:
    """Return the step from one pose to the next, with the smaller of all equivalent angles."""
    change = later - earlier
    sector = 2 * math.pi / max(SYMMETRY[shape], 1)
    change[3] = torch.remainder(change[3] + sector / 2, sector) - sector / 2
    return change


def _align(shape: str, poses: Float[Tensor, "N 4"], view: View) -> Float[Tensor, "N 4"]:
    """Move poses so that the centre of their visible part lies on that of the view."""
    height, width = view.alpha.shape[1:]
    grid = torch.stack([axis.expand(height, width) for axis in _grid(height, width)])
    drawn = draw_shape(shape, poses, height=height, width=width, blur=view.blur) * view.known
    seen = view.alpha * view.known
    centres = [(grid * part[:, None]).sum((2, 3)) / part.sum((1, 2)).clamp(min=1e-3)[:, None] for part in (seen, drawn)]
    move = torch.where(drawn.sum((1, 2))[:, None] > 1, centres[0] - centres[1], 0.0)
    return torch.cat([poses[:, :2] + move, poses[:, 2:]], dim=1)


def _estimate_blur(shape: str, poses: Float[Tensor, "N 4"], blob: Float[Tensor, "N H W"]) -> float:
    """Find the blur at which drawings of the thing have as many soft pixels as the clip."""
    height, width = blob.shape[1:]
    drawn = [draw_shape(shape, poses, height=height, width=width, blur=blur) for blur in BLUR_SIGMAS]
    softness = [(image * (1 - image)).sum().item() for image in drawn]
    return float(np.interp((blob * (1 - blob)).sum().item(), softness, BLUR_SIGMAS))
