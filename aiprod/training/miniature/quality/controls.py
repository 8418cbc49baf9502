"""Measure how closely the miniature follows a reference video in the pipeline `ic_lora` (in-context LoRA).

A "control" is what the model takes from the reference, such as its depth, its poses or its optical flow. The control
`detail` gives a blurred copy, to which the model adds detail. References are rendered, so the ground truth is exact.

If an object moves along a path in the reference video, the prompt states a different motion. So the model can get that
path right only from the reference.
"""

import math
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import replace
from statistics import median
from typing import Any

import torch
from jaxtyping import UInt8
from torch import Tensor
from torch.nn.functional import interpolate

from aiprod.training.miniature.control_clips import CONTROL_RENDERERS, track_of
from aiprod.training.miniature.dataset import FRAME_RATE
from aiprod.training.miniature.judge.background import read_background
from aiprod.training.miniature.judge.reader import read_clip
from aiprod.training.miniature.judge.segmentation import WORK_HEIGHT, ObjectMask, downscale_frames, find_objects
from aiprod.training.miniature.judge.tracker import SYMMETRY, track_objects
from aiprod.training.miniature.quality.examiner import (
    NUM_FRAMES,
    SIZE,
    Examiner,
    JudgedVideo,
    Metrics,
    average,
    encode_png,
    frames_psnr,
    held_out_scenes,
)
from aiprod.training.miniature.world.render import Clip, render
from aiprod.training.miniature.world.scenes import ROUND_SHAPES, SHAPES, Scene, SceneMix
from aiprod_components.media.control_images import without_detail
from aiprod_components.media.frames import to_bytes, to_unit
from aiprod_components.media.output.encode import encode_mp4
from aiprod_components.tensors import Frames
from aiprod_components.values import Footage, InputImage

OPPOSITE = {"moves left": "moves right", "moves right": "moves left", "moves up": "moves down", "moves down": "moves up"}
# For each true motion, the motion that the prompt states instead. An orbit has no opposite, so its prompt is
# "stays still", which also keeps the object from spinning. A motion that is not listed, such as "spins", is stated as it is.
PROMPTED_MOTIONS = OPPOSITE | {"orbits": "stays still"}
STRAIGHT_MOTION_MIX = SceneMix(motions=tuple(OPPOSITE))  # scenes whose object moves in a straight line
# The rows of the results of `measure_controls`. Each row's title maps to a control, and to the scenes to measure it on.
ROWS = {
    "depth": ("depth", STRAIGHT_MOTION_MIX),
    "detail": ("detail", STRAIGHT_MOTION_MIX),
    "pose": ("pose", SceneMix(motions=("orbits",))),
    # Round shapes are left out, since they have no visible angle.
    "pose, turning": ("pose", SceneMix(motions=("spins",), shapes=tuple(shape for shape in SHAPES if shape not in ROUND_SHAPES))),
}
# Tolerances. Distances are in pixels of a frame 64 pixels high.
MAX_PATH_DISTANCE = 2.0  # an object follows its path if its mean distance is at most this
MAX_POSE_DISTANCE = 1.0  # max error of a correct pose's position
MAX_POSE_ANGLE = math.radians(10)  # max error of a correct pose's angle


def measure_paths(examiner: Examiner, *, count: int) -> Metrics:
    """Measure how far objects stray from their true path: with the control `flow`, with `tracks`, and without a control.

    `examiner` generates the videos. `count` is the number of scenes.
    """
    distances = defaultdict[str, list[float]](list)
    # `prompted` is the scene that the prompt describes. `truth` is the rendered clip with the true motion.
    for seed, prompted, truth in _contradicting_scenes(count, STRAIGHT_MOTION_MIX):
        first_frame_png = encode_png(truth.frames[0, 0])
        first_frame = {"image": {"picture": InputImage(first_frame_png)}}
        videos = {
            "control `flow`": examiner.generate_and_judge(
                prompted, seed, control="flow", **_reference_fields(examiner, "flow", truth)
            ).frames,
            "control `tracks`, with the true first frame": examiner.generate_and_judge(
                prompted, seed, tracks=[track_of(truth)], **first_frame
            ).frames,
            "none": examiner.generate_and_judge(prompted, seed, pipeline="distilled").frames,
        }
        for setup, frames in videos.items():
            distances[setup].append(distance_from_path(frames, truth))
    # For each setup: the fraction of videos that are near the path, and the median distance.
    return {
        setup: average([{"near": each <= MAX_PATH_DISTANCE, "distance": each} for each in found], distance=median)
        for setup, found in distances.items()
    }


def measure_controls(examiner: Examiner, *, count: int) -> tuple[Metrics, list[JudgedVideo]]:
    """Measure each row of ROWS, and return the figures with one sample video per row.

    Each control is compared with a baseline: the video that is generated without the control. For `detail`, the
    baseline is the blurred input.
    """
    figures = Metrics()
    samples = list[JudgedVideo]()
    for row, (control, mix) in ROWS.items():
        compare = COMPARISONS[control]
        clips = list[Metrics]()
        for index, prompted, truth in _contradicting_scenes(count, mix):
            sample = examiner.generate_and_judge(prompted, index, control=control, **_reference_fields(examiner, control, truth))
            baseline = (
                _seen_by_stage1(truth.frames)[0]
                if control == "detail"
                else examiner.generate_and_judge(prompted, index, pipeline="distilled").frames
            )
            clips.append({"followed": compare(sample.frames, truth), "without": compare(baseline, truth)})
            samples += [sample] if index == 0 else []
        figures[row] = average(clips)
    return figures, samples


def _contradicting_scenes(count: int, mix: SceneMix) -> Iterator[tuple[int, Scene, Clip]]:
    """Yield a seed, the scene that the prompt tells, and the true clip."""
    for index, scene in enumerate(held_out_scenes(count, mix=mix)):
        prompted = replace(
            scene, things=tuple(replace(thing, motion=PROMPTED_MOTIONS.get(thing.motion, thing.motion)) for thing in scene.things)
        )
        yield index, prompted, render([scene], num_frames=NUM_FRAMES, height=SIZE, width=SIZE, frame_rate=FRAME_RATE)


def _reference_fields(examiner: Examiner, control: str, truth: Clip) -> dict[str, Any]:
    """Return the request's fields: the video itself, or its control video where the server cannot compute the control."""
    if control in ("detail", "pose", "flow"):
        return {"reference_video": {"footage": Footage(encode_mp4(Frames(truth.frames, FRAME_RATE)))}}
    shown = CONTROL_RENDERERS[control](truth, FRAME_RATE)
    return {"reference_video": {"footage": Footage(encode_mp4(Frames(shown, FRAME_RATE)))}, "reference_shows": "control"}


def _seen_by_stage1(frames: UInt8[Tensor, "1 T H W 3"]) -> UInt8[Tensor, "1 T H W 3"]:
    """Return what control `detail` shows of a video to stage 1, which draws at half the size, enlarged to the whole size."""
    _, count, height, width, _ = frames.shape
    half = interpolate(to_unit(frames), size=(count, height // 2, width // 2), mode="area")
    return to_bytes(interpolate(to_unit(without_detail(to_bytes(half))), size=(count, height, width), mode="trilinear"))


def distance_from_path(frames: UInt8[Tensor, "T H W 3"], truth: Clip) -> float:
    """Return the thing's mean distance from its path, in pixels at 64 rows. Where it is not found, it is as far as the frame is high."""
    things = read_clip(frames, frame_rate=FRAME_RATE).things
    if not things:
        return WORK_HEIGHT
    missed = (things[0].track - truth.positions[0, :, 0]).norm(dim=1) * WORK_HEIGHT / SIZE
    return missed.nan_to_num(WORK_HEIGHT).mean().item()


def _find_things(frames: UInt8[Tensor, "T H W 3"]) -> list[ObjectMask]:
    pixels = downscale_frames(frames)
    return find_objects(pixels, read_background(pixels, t=torch.arange(len(frames)) / FRAME_RATE))[0]


def _is_posed(frames: UInt8[Tensor, "T H W 3"], truth: Clip) -> bool:
    """Whether the thing has its shape, and lies and is turned as the poses say in the median frame. Round shapes have no angle."""
    masks = _find_things(frames)
    if not masks:
        return False
    track = track_objects(masks)[0]
    height = frames.shape[1]
    if track.shape != track_objects(_find_things(truth.frames[0]))[0].shape:  # a blur of all angles reads as a ball
        return False
    true = (truth.positions[0, :, 0] - height / 2) / height
    missed = (track.poses[:, :2] - true).norm(dim=1) * WORK_HEIGHT
    symmetry = SYMMETRY[track.shape]
    turned = (((track.poses[:, 3] - truth.angles[0, :, 0]) * symmetry).cos().clamp(-1, 1).acos() / max(symmetry, 1)).nan_to_num(math.pi)
    return missed.nan_to_num(WORK_HEIGHT).median().item() <= MAX_POSE_DISTANCE and turned.median().item() <= MAX_POSE_ANGLE


def _overlap(frames: UInt8[Tensor, "T H W 3"], truth: Clip) -> float:
    """Return the intersection over union of the thing's silhouette with the true one."""
    masks = _find_things(frames)
    if not masks:
        return 0.0
    ours = masks[0].alpha > 0.5
    true = downscale_frames(truth.masks[0, :, 0, ..., None].expand(-1, -1, -1, 3))[..., 0] > 0.5
    return ((ours & true).sum() / (ours | true).sum()).item()


# The metric of each control; `page.CONTROLS` gives its unit.
COMPARISONS: dict[str, Callable[[UInt8[Tensor, "T H W 3"], Clip], float]] = {
    "depth": _overlap,
    "pose": _is_posed,
    "detail": lambda frames, truth: frames_psnr(frames, truth.frames[0]),
}
