"""Draw the control videos that guide the pipeline `ic_lora` (in-context LoRA).

Tracks and poses are drawn as coloured lines, and depth as shades of grey. The control `detail` is a blurred clip.

A track is the path of one object, as (frame, x, y) points. The functions that find objects expect flat shapes in
front of a plain background, as in the miniature model's videos.
"""

import colorsys
import math
from collections.abc import Callable, Sequence
from itertools import cycle, pairwise

import numpy as np
import torch
import torch.nn.functional as F
from einops import rearrange, repeat
from jaxtyping import Bool, Float, UInt8
from torch import Tensor

from aiprod_components.values import Track, VideoShape

# Each track gets the next colour; the list repeats.
TRACK_COLOURS = ((255, 64, 64), (64, 255, 64), (64, 128, 255), (255, 255, 64), (255, 64, 255), (64, 255, 255))
# Radii of the disc at a track's current position and of the line behind it, as fractions of the frame height.
DISC_RADIUS = 0.045
TRAIL_RADIUS = 0.012
OBJECT_RADIUS = 0.2  # how far a tracked object extends from its centre, as a fraction of the frame height
OBJECT_CONTRAST = 32.0  # a pixel whose value (0 to 255) differs this much from the background belongs fully to an object
DETAIL_DOWNSCALE = 4  # downscaling factor of the `detail` control
MAX_PATTERN_CONTRAST = 52  # max difference in pixel value between a background's pattern and its base colour
# To measure how far a shape has rotated, `draw_pose_of` scores how much it resembles a triangle, a square and a
# pentagon. These scores, from 0 to 1, are called moments. If all of them are below `MAX_ROUND_MOMENT`, the shape
# counts as round, and has no rotation.
CORNER_COUNTS = (3, 4, 5)
MAX_ROUND_MOMENT = 0.15
# The 18 joints of an OpenPose skeleton. Each is the midpoint of two of COCO's 17 keypoints: (5, 6) is the neck,
# between the shoulders, and (0, 0) is simply keypoint 0. A joint's index sets its colour. Keep the order, because
# pose LoRAs have learned these colours.
JOINTS = ((0, 0), (5, 6), *((joint, joint) for joint in (6, 8, 10, 5, 7, 9, 12, 14, 16, 11, 13, 15, 2, 1, 4, 3)))
# Chains of indices into `JOINTS`. For example, (2, 3, 4) means a limb from joint 2 to 3, and another from 3 to 4.
LIMB_CHAINS = ((1, 2), (1, 5), (2, 3, 4), (5, 6, 7), (1, 8, 9, 10), (1, 11, 12, 13), (1, 0, 14, 16), (0, 15, 17))
LIMB_RADIUS = 0.008  # as a fraction of the frame height
LIMB_BRIGHTNESS = 0.6  # relative to the joints


def position_at(track: Track, frame: int) -> tuple[float, float]:
    """Return a track's position at a frame. It is interpolated linearly, and constant before the first point and after the last."""
    times, xs, ys = zip(*sorted(track), strict=True)
    return float(np.interp(frame, times, xs)), float(np.interp(frame, times, ys))


def draw_tracks(tracks: Sequence[Track], *, video: VideoShape, watch: Callable[[], None] = lambda: None) -> UInt8[Tensor, "1 T H W 3"]:
    """Draw on black, in every frame, the line that each track has drawn so far, and a disc where it is now.

    `watch` is called at every frame, and may raise an error to cancel the drawing.
    """
    height = video.height
    width = video.width
    images = torch.empty(video.num_frames, height, width, 3, dtype=torch.uint8)
    trails = torch.zeros(len(tracks), height, width)
    regions = [_bounding_region([(x, y) for _, x, y in track], DISC_RADIUS * height) for track in tracks]
    # The earliest frame of any track. It is negative if a track has begun before the video.
    first_frame = min((int(min(track)[0]) for track in tracks), default=0)
    for frame in range(min(first_frame, 0), video.num_frames):
        watch()
        image = torch.zeros(height, width, 3)
        for track, trail, region, colour in zip(tracks, trails, regions, cycle(TRACK_COLOURS), strict=False):
            now = position_at(track, frame)
            _draw_segment(trail, position_at(track, frame - 1), now, radius=TRAIL_RADIUS * height)
            if frame >= 0:
                drawn = trail.clone()
                _draw_segment(drawn, now, now, radius=DISC_RADIUS * height)
                image[region].lerp_(torch.tensor(colour).float(), drawn[region][..., None])
        if frame >= 0:
            images[frame] = image.round_()
    return images[None]


def draw_poses(middles: Float[Tensor, "T O 2"], tips: Float[Tensor, "T O 2"], *, height: int, width: int) -> UInt8[Tensor, "1 T H W 3"]:
    """Draw on black, in every frame, a disc in the middle of each object, and a line to its tip."""
    images = torch.zeros(len(middles), height, width, 3)
    for image, places, ends in zip(images, middles.tolist(), tips.tolist(), strict=True):
        for (x, y), (tip_x, tip_y), colour in zip(places, ends, cycle(TRACK_COLOURS), strict=False):
            drawn = torch.zeros(height, width)
            _draw_segment(drawn, (x, y), (x, y), radius=DISC_RADIUS * height)
            _draw_segment(drawn, (x, y), (tip_x, tip_y), radius=DISC_RADIUS * height / 2)
            image.lerp_(torch.tensor(colour).float(), drawn[..., None])
    return images.round().to(torch.uint8)[None]


def draw_pose_of(object_mask: Bool[Tensor, "T H W"]) -> UInt8[Tensor, "1 T H W 3"]:
    """Draw the pose of one flat object: its middle, its size, and how far it has turned since it was first seen.

    The k-th moment of a shape with k corners, the sum of z^k over its pixels z, turns k times as fast as the shape.
    """
    height, width = object_mask.shape[1:]
    images = torch.zeros(1, len(object_mask), height, width, 3, dtype=torch.uint8)
    is_seen = object_mask.any(dim=(1, 2))
    if not is_seen.any():
        return images
    places = (torch.arange(width) + 0.5) + 1j * (torch.arange(height)[:, None] + 0.5)
    cover = object_mask[is_seen]
    areas = cover.sum(dim=(1, 2))
    middles = (places * cover).sum(dim=(1, 2)) / areas
    around = ((places - middles[:, None, None]) * cover).flatten(start_dim=1)
    # By the area, which flickers less than the farthest pixel.
    radii = areas.sqrt() * ((around.abs().amax(dim=1) + 0.5) / areas.sqrt()).median()
    moments = {k: (around**k).sum(dim=1) / (around.abs() ** k).sum(dim=1).clamp(min=1) for k in CORNER_COUNTS}
    corners = max(CORNER_COUNTS, key=lambda k: moments[k].abs().median().item())
    phases = torch.from_numpy(np.unwrap(moments[corners].angle().numpy())).float()
    angles = (phases - phases[0]) / corners * (moments[corners].abs().median() >= MAX_ROUND_MOMENT)
    ends = (torch.view_as_real(end)[:, None] for end in (middles, middles + torch.polar(radii, angles)))
    images[:, is_seen] = draw_poses(*ends, height=height, width=width)
    return images


def draw_skeletons(joints: Float[Tensor, "T 17 2"], *, height: int, width: int) -> UInt8[Tensor, "1 T H W 3"]:
    """Draw COCO's joints of a person on black, in OpenPose's colours. Those that are nan or outside of the frame are left out."""
    limbs = [(limb, hue, LIMB_BRIGHTNESS) for hue, limb in enumerate(limb for chain in LIMB_CHAINS for limb in pairwise(chain))]
    lines = [*limbs, *(((joint, joint), joint, 1.0) for joint in range(len(JOINTS)))]
    images = torch.empty(len(joints), height, width, 3, dtype=torch.uint8)
    drawn = torch.empty(height, width)
    radius = LIMB_RADIUS * height
    for frame, places in enumerate(joints[:, torch.tensor(JOINTS)].mean(dim=2).tolist()):
        image = torch.zeros(height, width, 3)
        for (first, last), hue, brightness in lines:
            ends = tuple(places[first]), tuple(places[last])
            if all(0 <= x <= width and 0 <= y <= height for x, y in ends):
                region = _bounding_region(ends, radius)
                drawn[region] = 0
                _draw_segment(drawn, *ends, radius=radius)
                image[region].lerp_(torch.tensor(colorsys.hsv_to_rgb(hue / len(JOINTS), 1, 255 * brightness)), drawn[region][..., None])
        images[frame] = image.round_()
    return images[None]


def _bounding_region(places: Sequence[tuple[float, float]], radius: float) -> tuple[slice, slice]:
    """Return the rows and columns in which discs of this radius around all places lie, with their soft borders."""
    xs, ys = zip(*places, strict=True)
    rows, columns = (slice(max(math.floor(min(each) - radius) - 1, 0), math.ceil(max(each) + radius) + 1) for each in (ys, xs))
    return rows, columns


def _draw_segment(drawn: Float[Tensor, "H W"], begin: tuple[float, float], end: tuple[float, float], *, radius: float) -> None:
    """Draw a line: 1 where it covers a pixel, less at its border."""
    radius = max(radius, 0.5)
    rows, columns = _bounding_region([begin, end], radius)
    part = drawn[rows, columns]
    x, y = torch.arange(part.shape[1]) + (columns.start + 0.5), torch.arange(part.shape[0])[:, None] + (rows.start + 0.5)
    right, down = end[0] - begin[0], end[1] - begin[1]
    length = right**2 + down**2
    along = ((x - begin[0]) * right + (y - begin[1]) * down) / length if length else torch.zeros(())
    along = along.clamp(0, 1)
    distance = torch.hypot(x - begin[0] - along * right, y - begin[1] - along * down)
    part.copy_(torch.maximum(part, (0.5 + radius - distance).clamp(0, 1)))


def move_objects(image: UInt8[Tensor, "H W 3"], tracks: Sequence[Track], *, frame: int) -> UInt8[Tensor, "H W 3"]:
    """Move what is around the first point of each track to where that is at `frame`.

    Whatever differs from the surrounding background counts as the object. Its old position is filled with that background.
    """
    height, width, _ = image.shape
    moved = image.float()
    reach = round(OBJECT_RADIUS * height)
    lifted = list[tuple[Tensor, Tensor, int, int]]()
    for track in tracks:
        x, y = position_at(track, min(track)[0])
        new_x, new_y = position_at(track, frame)
        top, left = max(round(y) - reach, 0), max(round(x) - reach, 0)
        old = moved[top : round(y) + reach, left : round(x) + reach]
        ground = _ground_of(old)
        object_mask = (old - ground).abs().amax(dim=-1, keepdim=True).div(OBJECT_CONTRAST).clamp(0, 1)
        lifted.append((old.clone(), object_mask, top + round(new_y - y), left + round(new_x - x)))
        old.copy_(ground)
    for pixels, object_mask, top, left in lifted:
        inside = slice(max(-top, 0), max(height - top, 0)), slice(max(-left, 0), max(width - left, 0))
        place = moved[max(top, 0) : max(top + len(pixels), 0), max(left, 0) : max(left + pixels.shape[1], 0)]
        place.copy_(torch.lerp(place, pixels[inside], object_mask[inside]))
    return moved.round().to(torch.uint8)


def _ground_of(part: Float[Tensor, "H W 3"]) -> Float[Tensor, "H W 3"]:
    """Fill a part of an image from its border: the nearer a side, the more it counts."""
    height, width, _ = part.shape
    down, right = torch.arange(height)[:, None, None] + 1.0, torch.arange(width)[None, :, None] + 1.0
    sides = ((part[:1], 1 / down), (part[-1:], 1 / (height + 1 - down)), (part[:, :1], 1 / right), (part[:, -1:], 1 / (width + 1 - right)))
    return sum((side * weight for side, weight in sides), torch.zeros(1)) / sum((weight for _, weight in sides), torch.zeros(1))


def segment_objects(frames: UInt8[Tensor, "1 T H W 3"]) -> Bool[Tensor, "1 T H W"]:
    """Return where flat objects cover the background, which has the clip's usual colour. A soft edge is cut at half its height."""
    ground = frames.flatten(end_dim=-2).median(dim=0).values
    apart = (frames.float() - ground).abs().amax(dim=-1)
    highest = F.max_pool2d(apart, 5, stride=1, padding=2)
    return (highest > MAX_PATTERN_CONTRAST) & (apart > highest / 2)


def segment_main_object(frames: UInt8[Tensor, "1 T H W 3"]) -> Bool[Tensor, "T H W"]:
    """Return the mask of the object whose colour covers most of a clip, with its soft edge."""
    object_masks = segment_objects(frames)[0]
    if not object_masks.any():
        return object_masks
    colours = frames[0][object_masks].float()
    kinds = ((colours / OBJECT_CONTRAST).floor() @ torch.tensor([1.0, 8.0, 64.0])).long()
    colour = colours[kinds == kinds.mode().values].mean(dim=0)
    inner = (frames[0] - colour).abs().amax(dim=-1) < OBJECT_CONTRAST
    return object_masks & (F.max_pool2d(inner.float(), 7, stride=1, padding=3) > 0)


def draw_nearness(nearness: Float[Tensor, "B T H W"]) -> UInt8[Tensor, "B T H W 3"]:
    """Draw a clip's nearest point white, its farthest black. A clip of one depth is black."""
    low, high = (bound(nearness, dim=(1, 2, 3), keepdim=True) for bound in (torch.amin, torch.amax))
    greys = (nearness - low).div_((high - low).clamp(min=1e-6))
    return repeat(greys.mul_(255).round_().to(torch.uint8), "b t h w -> b t h w c", c=3).contiguous()


def without_detail(frames: UInt8[Tensor, "B T H W 3"]) -> UInt8[Tensor, "B T H W 3"]:
    """Make frames `DETAIL_DOWNSCALE` times smaller, and as large as before again."""
    batch, _, height, width, _ = frames.shape
    flat = rearrange(frames, "b t h w c -> (b t) c h w").float()
    small = F.interpolate(flat, size=(max(height // DETAIL_DOWNSCALE, 1), max(width // DETAIL_DOWNSCALE, 1)), mode="area")
    large = F.interpolate(small, size=(height, width), mode="bilinear")
    return rearrange(large.round().to(torch.uint8), "(b t) c h w -> b t h w c", b=batch)
