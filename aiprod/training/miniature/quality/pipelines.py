"""Measure the quality of the demo model (the miniature) in the pipelines that take images or videos as input.

The model is trained on rendered scenes. So each test scene can be rendered too, and the generated frames are compared
with that true clip.
"""

from statistics import fmean, median, median_high

import torch
from einops import rearrange
from jaxtyping import Float, UInt8
from torch import Tensor
from torch.nn.functional import interpolate

from aiprod.training.miniature.dataset import FRAME_RATE, render_clips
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
    psnr,
)
from aiprod.training.miniature.world.render import render
from aiprod.training.miniature.world.scenes import SceneMix
from aiprod_components.calls import EstimateFlow
from aiprod_components.local import NoProgress
from aiprod_components.media.canny import canny_edges, edge_f1
from aiprod_components.media.frames import to_unit
from aiprod_components.media.output.encode import encode_mp4
from aiprod_components.tensors import Frames
from aiprod_components.values import Footage, InputImage, VideoShape

# Indices of the frames that the model is given. Frame 0 is a special case: its latent replaces the video's first latent
# frame, whereas later keyframes are appended as extra tokens.
KEYFRAMES = (0, 16, 32)
# How many pixels a generated edge may lie from the true edge, at 128x128. Stage 1 follows the edges at 64x64, so the
# tolerance equals one pixel of stage 1.
EDGE_TOLERANCE = 2
MIN_MOVING_SPEED = 0.1  # min speed of a moving object, in pixels per frame
LONG_VIDEO_FRAMES = 81  # frames of a video that is too long for one pass, and is generated in three chunks
LONG_MOTIONS = ("stays still", "spins", "orbits", "bounces")  # motions that keep an object in the frame for five seconds
# The kinds of scene on which optical flow is measured, by their label in the results. 1.0 means "in every scene".
FLOW_MIXES = {
    "plain ground": SceneMix(),
    "patterns": SceneMix(patterns=1.0),
    "patterns, two objects, cameras": SceneMix(two_objects=1.0, patterns=1.0, cameras=1.0),
}


def measure_keyframes(examiner: Examiner, *, count: int) -> tuple[Metrics, list[JudgedVideo]]:
    """Generate `count` videos, each from a caption and three true frames.

    Measure the PSNR at those keyframes, the PSNR between them, and the videos' smoothness.
    """
    clip_metrics, samples = list[Metrics](), list[JudgedVideo]()
    for index, scene in enumerate(held_out_scenes(count)):
        truth = render_clips([scene], num_frames=NUM_FRAMES, size=SIZE)[0]
        given = [{"picture": InputImage(encode_png(truth[frame])), "frame": frame} for frame in KEYFRAMES]
        sample = examiner.generate_and_judge(scene, index, keyframes=given)  # `index` is the seed
        samples.append(sample)
        frame_psnrs = [frames_psnr(sample.frames[frame : frame + 1], truth[frame : frame + 1]) for frame in range(NUM_FRAMES)]
        at_keyframes = [frame_psnrs[frame] for frame in KEYFRAMES[1:]]
        clip_metrics.append(
            {
                "psnr_of_first": frame_psnrs[0],
                "psnr_at_keyframes": fmean(at_keyframes),
                "lowest_at_a_keyframe": min(at_keyframes),
                "psnr_between": fmean(frame_psnrs[frame] for frame in range(NUM_FRAMES) if frame not in KEYFRAMES),
                # The largest change between two frames, relative to the largest in the true clip.
                # The 1e-3 avoids dividing by zero if the true clip is still.
                "largest_step": max(_frame_differences(sample.frames)) / max(*_frame_differences(truth), 1e-3),
            }
        )
    # Each metric is averaged over the clips, except the two that are given another function here.
    return average(clip_metrics, lowest_at_a_keyframe=min, largest_step=median_high), samples


def measure_canny(examiner: Examiner, *, count: int) -> tuple[Metrics, list[JudgedVideo]]:
    """Generate videos from a held-out clip's edges and caption. Measure whether they have those edges and the caption's colours.

    For comparison, videos with the same prompts and seeds are also generated without the edges.
    """
    clips, samples = list[Metrics](), list[JudgedVideo]()
    for index, scene in enumerate(held_out_scenes(count)):
        truth = render_clips([scene], num_frames=NUM_FRAMES, size=SIZE)
        sample = examiner.generate_and_judge(scene, index, reference_video={"footage": Footage(encode_mp4(Frames(truth, FRAME_RATE)))})
        samples.append(sample)
        baseline = examiner.generate_and_judge(scene, index)
        ours, others, edges = (canny_edges(frames) for frames in (sample.frames[None], baseline.frames[None], truth))
        clips.append(
            {
                "edge_f1": edge_f1(ours, edges, tolerance=EDGE_TOLERANCE),
                "edge_f1_without": edge_f1(others, edges, tolerance=EDGE_TOLERANCE),
                "colours_legible": fmean(sample.legible[slot] for slot in ("colour", "background")),
            }
        )
    return average(clips), samples


def flow_errors(examiner: Examiner, *, count: int) -> Metrics:
    """Estimate the optical flow of encoded held-out clips: its end-point error in pixels on things that move, and that of no motion."""
    return {name: _flow_error(examiner, mix=mix, count=count) for name, mix in FLOW_MIXES.items()}


def _flow_error(examiner: Examiner, *, mix: SceneMix, count: int) -> Metrics:
    errors, speeds = list[Tensor](), list[Tensor]()
    for scene in held_out_scenes(count, mix=mix):
        clip = render([scene], num_frames=NUM_FRAMES, height=SIZE, width=SIZE, frame_rate=FRAME_RATE)
        call = EstimateFlow(Footage(encode_mp4(Frames(clip.frames, FRAME_RATE))), 0, VideoShape(NUM_FRAMES, SIZE, SIZE, FRAME_RATE))
        flow = examiner.stages["optical_flow"].run(call, NoProgress()).forward.float()
        speed = clip.flow.norm(dim=2)
        moving = clip.masks[:, :-1].any(dim=2) & (speed > MIN_MOVING_SPEED)
        errors.append((flow - clip.flow).norm(dim=2)[moving])
        speeds.append(speed[moving])
    return {"clips": count, "error": round(torch.cat(errors).mean().item(), 3), "error_of_zero": round(torch.cat(speeds).mean().item(), 3)}


def measure_chained(examiner: Examiner, *, count: int) -> tuple[Metrics, list[JudgedVideo]]:
    """Make videos of three chunks: is the change between frames at the joins like that elsewhere in the video?"""
    family = examiner.family
    window = family.chaining.window
    overlap = family.grid.frames_in(family.chaining.overlap)
    joins = [window - 1, 2 * window - overlap - 1]  # the steps from one chunk to the next
    clips, samples = list[Metrics](), list[JudgedVideo]()
    for index, scene in enumerate(held_out_scenes(count, mix=SceneMix(motions=LONG_MOTIONS))):
        samples.append(examiner.generate_and_judge(scene, index, num_frames=LONG_VIDEO_FRAMES))
        steps = _frame_differences(samples[-1].frames)
        largest = max(steps[join] for join in joins)
        others = [step for number, step in enumerate(steps) if number not in joins]
        clips.append({"joins_within_range": largest <= max(others), "step_at_joins": largest / max(median(others), 1e-3)})
    return {"frames": LONG_VIDEO_FRAMES, **average(clips, step_at_joins=median_high)}, samples


# The (size, frames, frame rate) of each upsampler's input and output.
UPSAMPLERS: dict[str, tuple[tuple[int, int, float], tuple[int, int, float]]] = {
    "upsampler": ((64, 33, 16.0), (128, 33, 16.0)),
    "upsampler_3_2": ((64, 33, 16.0), (96, 33, 16.0)),
    "upsampler_3_4": ((64, 33, 16.0), (48, 33, 16.0)),
    "upsampler_4_1": ((32, 33, 16.0), (128, 33, 16.0)),
    "temporal_upsampler": ((128, 33, 16.0), (128, 65, 32.0)),
}


def measure_upsamplers(examiner: Examiner, *, count: int) -> Metrics:
    """Compare upsampled true clips with the true render at the new size or rate.

    The rival resamples decoded frames: bicubic in space, the mean of two neighbours in time. The ceiling is the true render, encoded and
    decoded.
    """
    return {name: _upsampled(examiner, name, count=count) for name in UPSAMPLERS if examiner.family.has(name)}


@torch.inference_mode()
def _upsampled(examiner: Examiner, name: str, *, count: int) -> Metrics:
    vae = examiner.vae
    network = examiner.family.load(name)
    clips = list[Metrics]()
    for scene in held_out_scenes(count):
        shapes = UPSAMPLERS[name]
        given, truth = (to_unit(render_clips([scene], num_frames=frames, size=size, frame_rate=rate)) for size, frames, rate in shapes)
        latents = vae.encode(given)
        shown = {
            "psnr": vae.decode(network(latents)),
            "psnr_rival": _resampled(vae.decode(latents), like=truth),
            "psnr_ceiling": vae.decode(vae.encode(truth)),
        }
        clips.append({name: psnr(clip, truth) for name, clip in shown.items()})
    return average(clips)


def _resampled(clip: Float[Tensor, "1 3 T H W"], *, like: Float[Tensor, "1 3 t h w"]) -> Float[Tensor, "1 3 t h w"]:
    if clip.shape[2] != like.shape[2]:
        between = (clip[:, :, 1:] + clip[:, :, :-1]) / 2
        pairs = rearrange([clip[:, :, :-1], between], "two b c t h w -> b c (t two) h w")
        return torch.cat([pairs, clip[:, :, -1:]], dim=2)
    frames = rearrange(clip, "1 c t h w -> t c h w")
    resized = interpolate(frames, size=tuple(like.shape[-2:]), mode="bicubic", antialias=True).clamp(0, 1)
    return rearrange(resized, "t c h w -> 1 c t h w")


def _frame_differences(frames: UInt8[Tensor, "T H W 3"]) -> list[float]:
    """Return the mean absolute difference, in levels, between consecutive frames."""
    return (frames[1:].float() - frames[:-1].float()).abs().mean(dim=(1, 2, 3)).tolist()
