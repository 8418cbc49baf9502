"""Produce the frames that guide a video's generation, ready for the VAE encoder.

The frames are read from the user's video, or drawn from motion tracks or optical flow. They may then pass through
controls. A control is a filter that turns frames into, for example, their edges, depth maps or pose skeletons.

`prepare_frames` does the work that needs only the CPU. `apply_estimators` then applies, on the device, the controls that
need a network (an estimator).
"""

from dataclasses import dataclass
from itertools import takewhile
from typing import Any, cast

import torch
from jaxtyping import UInt8
from torch import Tensor

from aiprod_components.calls import EncodeFlow, EncodeFootage, EncodeFrames, EncodeMoved, EncodeTracks, EstimateFlow
from aiprod_components.families.base import Family
from aiprod_components.lora.description import LIST_SEPARATOR
from aiprod_components.media.control_images import (
    draw_nearness,
    draw_pose_of,
    draw_skeletons,
    draw_tracks,
    move_objects,
    segment_main_object,
    segment_objects,
)
from aiprod_components.media.controls import CONTROLS
from aiprod_components.media.flow_files import read_flow
from aiprod_components.media.flow_images import draw_grids
from aiprod_components.media.footage import read_footage
from aiprod_components.media.frames import PIXELS_PER_CPU_CHUNK, split_frames
from aiprod_components.media.images import as_image, read_image
from aiprod_components.models.depth_model import load_depth_model
from aiprod_components.models.pose_model import load_pose_model
from aiprod_components.stages.base import Progress
from aiprod_components.tensors import Frames
from aiprod_components.values import Footage, Video, VideoShape

FramesCall = EncodeFootage | EncodeTracks | EncodeFlow | EncodeMoved | EncodeFrames  # the calls whose frames are made here
Pixels = UInt8[Tensor, "1 T H W 3"]


@dataclass(frozen=True)
class PreparedFrames:
    """Frames in RAM, and the controls that must still be applied to them."""

    pixels: Pixels
    controls: tuple[str, ...] = ()  # in order, starting with the call's first control that needs a network


def count_frame_bytes(call: FramesCall | EstimateFlow) -> int:
    """Return the bytes of the frames that must be read or drawn for a call."""
    if isinstance(call, EncodeFrames):  # this call already holds its frames
        return 0
    pixel_count = call.height * call.width if isinstance(call, EncodeMoved) else call.video.pixels  # `EncodeMoved` has one image
    return 3 * pixel_count  # one byte each for red, green and blue


def video_of(call: Any) -> VideoShape:
    """Return the shape of the frames that a call gives to the VAE encoder. An image counts as one frame at 1 fps."""
    return call.video if hasattr(call, "video") else VideoShape(1, call.height, call.width, 1.0)


def prepare_frames(call: FramesCall, progress: Progress, *, family: Family) -> PreparedFrames:
    """Read or draw the frames, and apply the controls that need no network. Cancellation is checked at each frame."""
    frames = _read_or_draw(call, progress)
    if not isinstance(call, EncodeFootage | EncodeFlow) or not call.control:
        return PreparedFrames(frames)
    # A call may chain several controls. Apply them in order, and stop before the first control that needs a network.
    controls = tuple(call.control.split(LIST_SEPARATOR))
    on_host = list(takewhile(lambda name: not _needs_estimator(name, family), controls))
    for name in on_host:
        frames = _apply_on_host(name, frames, progress)
    return PreparedFrames(frames, controls[len(on_host) :])


def apply_estimators(prepared: PreparedFrames, progress: Progress, *, family: Family, device: torch.device) -> Pixels:
    """Apply the remaining controls, and return the result. The prepared frames are not modified."""
    frames = prepared.pixels
    for name in prepared.controls:
        if not _needs_estimator(name, family):
            frames = _apply_on_host(name, frames, progress)
        elif name == "pose" and family.pose_estimator is not None:
            joints = load_pose_model(family.pose_estimator, device).joints(frames, watch=lambda: progress.advance(0, 1))
            frames = draw_skeletons(joints, height=frames.shape[2], width=frames.shape[3])
        else:
            model = load_depth_model(family.depth_model(), device)
            frames = draw_nearness(model.nearness(frames, watch=lambda: progress.advance(0, 1)))
    return frames


def _needs_estimator(control: str, family: Family) -> bool:
    return {"pose": family.pose_estimator, "depth": family.depth_estimator}.get(control) is not None


def _apply_on_host(control: str, frames: Pixels, progress: Progress) -> Pixels:
    """Apply a control that needs no network. It may overwrite `frames`, so that the clip is in RAM only once."""
    if control == "pose":
        return draw_pose_of(segment_main_object(frames))
    if control == "depth":
        return draw_nearness(segment_objects(frames).float())
    for piece in split_frames(frames[0], pixels=PIXELS_PER_CPU_CHUNK):
        progress.advance(0, 1)
        piece.copy_(CONTROLS[control](piece[None])[0])
    return frames


def _read_or_draw(call: FramesCall, progress: Progress) -> Pixels:
    match call:
        case EncodeFootage():
            return read_reference(call, progress)
        case EncodeFlow():
            grids = torch.from_numpy(read_flow(call.flow)) * call.scale
            return draw_grids(grids, start=call.start, video=call.video)
        case EncodeTracks():
            return draw_tracks(call.tracks, video=call.video, watch=lambda: progress.advance(0, 1))
        case EncodeFrames():
            return cast(Frames, call.frames).pixels
        case EncodeMoved():
            image = read_image(as_image(call.picture), height=call.height, width=call.width)
            return move_objects(torch.from_numpy(image[0, 0]), call.tracks, frame=call.frame)[None, None]


def read_reference(call: EncodeFootage | EstimateFlow, progress: Progress) -> Pixels:
    """Read the frames from `start` on."""
    clip = cast(Footage | Video, call.footage)
    frames = read_footage(
        clip if isinstance(clip, Footage) else Footage(clip.data),
        start=call.start,
        num_frames=call.video.num_frames,
        height=call.video.height,
        width=call.video.width,
        frame_rate=call.video.frame_rate,
        holds_last=True,
        watch=lambda: progress.advance(0, 1),
    )
    return torch.from_numpy(frames)
