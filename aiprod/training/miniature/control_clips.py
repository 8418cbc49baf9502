"""Render control videos of the miniature's synthetic scenes. A control video, such as a depth map, guides the generated video.

Optical flow, tracks, depth and pose come from the renderer's exact ground truth. Other controls, such as edges, are
computed from the frames by the functions in `CONTROLS`.
"""

from collections.abc import Callable, Sequence

import torch
from jaxtyping import UInt8
from torch import Tensor

from aiprod.training.miniature.dataset import scenes_from_seeds
from aiprod.training.miniature.world.render import Clip, render
from aiprod.training.miniature.world.scenes import SceneMix
from aiprod_components.media.control_images import draw_nearness, draw_poses, draw_tracks
from aiprod_components.media.controls import CONTROLS
from aiprod_components.media.flow_images import draw_flow
from aiprod_components.values import Track, VideoShape


def track_of(clip: Clip, index: int = 0) -> Track:
    """Return the path of an object's centre as (frame, x, y) points in pixels. `index` is the object's index in the scene."""
    # The axes of `positions` are batch, frame, object and (x, y).
    return tuple((frame, x, y) for frame, (x, y) in enumerate(clip.positions[0, :, index].tolist()))


def _flow(clip: Clip, frame_rate: float) -> UInt8[Tensor, "1 T H W 3"]:
    """Draw the optical flow as the stage `optical_flow` does. T frames have T - 1 flow fields, so the last image is repeated."""
    images = draw_flow(clip.flow, frame_rate=frame_rate)
    one_per_frame = torch.cat([images, images[:, -1:]], dim=1)
    return CONTROLS["flow"](one_per_frame)  # brightens the images


def _tracks(clip: Clip, frame_rate: float) -> UInt8[Tensor, "1 T H W 3"]:
    """Draw the path of each object's centre."""
    _, num_frames, height, width, _ = clip.frames.shape
    num_objects = clip.positions.shape[2]
    tracks = [track_of(clip, index) for index in range(num_objects)]
    return draw_tracks(tracks, video=VideoShape(num_frames, height, width, frame_rate))


def _pose(clip: Clip, frame_rate: float) -> UInt8[Tensor, "1 T H W 3"]:
    """Draw each object's pose as a line from its centre, as long as its radius."""
    offsets = torch.stack([clip.angles.cos(), clip.angles.sin()], dim=-1) * clip.radii[..., None]
    return draw_poses(clip.positions[0], (clip.positions + offsets)[0], height=clip.frames.shape[2], width=clip.frames.shape[3])


# The function that draws each control from a clip's ground truth.
CONTROL_RENDERERS: dict[str, Callable[[Clip, float], UInt8[Tensor, "1 T H W 3"]]] = {
    "flow": _flow,
    "tracks": _tracks,
    "depth": lambda clip, frame_rate: draw_nearness(1 - clip.depth),  # near points are white
    "pose": _pose,
}


def control_clips(
    control: str, seeds: Sequence[int], *, mix: SceneMix, num_frames: int, size: int, frame_rate: float
) -> UInt8[Tensor, "B T H W 3"]:
    """Render the control videos of the scenes with these seeds.

    `control` may name several controls, as in "flow+tracks". Each scene then gets one of them, chosen by its seed.
    """
    names = control.split("+")
    videos = list[Tensor]()
    for seed, scene in zip(seeds, scenes_from_seeds(seeds, mix=mix), strict=True):
        clip = render([scene], num_frames=num_frames, height=size, width=size, frame_rate=frame_rate)
        name = names[seed % len(names)]
        videos.append(CONTROL_RENDERERS[name](clip, frame_rate) if name in CONTROL_RENDERERS else CONTROLS[name](clip.frames))
    return torch.cat(videos)
