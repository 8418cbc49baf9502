"""Read the frames that the VAE encoder gets: of a video as a control sees them, drawn, or moved."""

from typing import cast

import torch
from jaxtyping import UInt8
from torch import Tensor

from aiprod_components.calls import EncodeFlow, EncodeFootage, EncodeFrames, EncodeMoved, EncodeTracks
from aiprod_components.families.base import Family
from aiprod_components.families.loras import SEVERAL
from aiprod_components.media.control_pictures import (
    draw_nearness,
    draw_pose_of,
    draw_skeletons,
    draw_tracks,
    find_main_thing,
    find_things,
    move_things,
)
from aiprod_components.media.controls import CONTROLS
from aiprod_components.media.flow_files import read_flow
from aiprod_components.media.flow_pictures import draw_grids
from aiprod_components.media.footage import read_footage
from aiprod_components.media.pictures import as_picture, read_picture
from aiprod_components.models.depth_model import load_depth_model
from aiprod_components.models.pose_model import load_pose_model
from aiprod_components.stages.base import Progress
from aiprod_components.tensors import Frames
from aiprod_components.values import Footage, Video


def read_frames(
    call: EncodeFootage | EncodeTracks | EncodeFlow | EncodeMoved | EncodeFrames,
    progress: Progress,
    *,
    family: Family,
    device: torch.device,
) -> UInt8[Tensor, "1 T H W 3"]:
    """Return what a call has encoded. A cancelled call ends at the next frame."""
    if isinstance(call, EncodeFootage | EncodeFlow):
        return read_control(call, progress, family=family, device=device)
    if isinstance(call, EncodeTracks):
        return draw_tracks(call.tracks, video=call.video, watch=lambda: progress.advance(0, 1))
    if isinstance(call, EncodeFrames):
        return cast(Frames, call.frames).pixels
    picture = torch.from_numpy(read_picture(as_picture(call.picture), height=call.height, width=call.width))
    return move_things(picture[0, 0], call.tracks, frame=call.frame)[None, None]


def read_control(
    call: EncodeFootage | EncodeFlow, progress: Progress, *, family: Family, device: torch.device
) -> UInt8[Tensor, "1 T H W 3"]:
    """Read the frames from `start` on as the call's controls see them, one after the other."""
    if isinstance(call, EncodeFlow):
        frames = draw_grids(torch.from_numpy(read_flow(call.flow)) * call.scale, start=call.start, video=call.video)
    else:
        frames = read_reference(call, progress)
    for name in (call.control or "video").split(SEVERAL):
        if name == "pose" and family.pose_estimator is not None:
            joints = load_pose_model(family.pose_estimator, device).joints(frames, watch=lambda: progress.advance(0, 1))
            frames = draw_skeletons(joints, height=call.video.height, width=call.video.width)
        elif name == "pose":
            frames = draw_pose_of(find_main_thing(frames))
        elif name == "depth" and family.depth_estimator is None:
            frames = draw_nearness(find_things(frames).float())
        elif name == "depth":
            model = load_depth_model(family.depth_model(), device)
            frames = draw_nearness(model.nearness(frames, watch=lambda: progress.advance(0, 1)))
        else:
            frames = CONTROLS[name](frames)
    return frames


def read_reference(call: EncodeFootage, progress: Progress) -> UInt8[Tensor, "1 T H W 3"]:
    """Read the frames from `start` on."""
    clip, video = cast(Footage | Video, call.footage), call.video
    frames = read_footage(
        clip if isinstance(clip, Footage) else Footage(clip.data),
        num_frames=call.start + video.num_frames,
        height=video.height,
        width=video.width,
        frame_rate=video.frame_rate,
        watch=lambda: progress.advance(0, 1),
    )
    return torch.from_numpy(frames[:, call.start :])
