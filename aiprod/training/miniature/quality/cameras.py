"""Measure whether the camera moves as a request's `camera` field says, in videos of the miniature (the demo model).

The scenes have patterned backgrounds, since a move is invisible over a plain one. Prompts do not name the move.
The `Examiner` makes a video from a scene's caption, and has a judge compare the video with that scene.
"""

import torch

from aiprod.training.miniature.dataset import FRAME_RATE
from aiprod.training.miniature.judge.background import read_background
from aiprod.training.miniature.judge.segmentation import downscale_frames
from aiprod.training.miniature.quality.examiner import (
    Examiner,
    JudgedVideo,
    Metrics,
    average,
    generate_held_out,
    held_out_scenes,
    summarize,
)
from aiprod.training.miniature.world.scenes import CAMERAS, SceneMix

PIPELINES = ("ti2vid_two_stages", "distilled")


def measure_cameras(examiner: Examiner, *, count: int) -> tuple[Metrics, list[JudgedVideo]]:
    """Make `count` videos with each pipeline, cycling through the camera moves. Return each pipeline's metrics, and all videos."""
    metrics = Metrics()
    all_samples = list[JudgedVideo]()
    for pipeline in PIPELINES:
        clip_metrics, samples = list[Metrics](), list[JudgedVideo]()
        for index, scene in enumerate(held_out_scenes(count, mix=SceneMix(patterns=1.0))):
            camera = list(CAMERAS)[(index + 1) % len(CAMERAS)]  # begin after "static", which is first in CAMERAS
            samples.append(examiner.generate_and_judge(scene, index, pipeline=pipeline, camera=camera.replace(" ", "_")))
            # "camera_right": the move is correct. "clean": the judge did not refuse the video as blurred or distorted.
            clip_metrics.append({"camera_right": background_shows_move(samples[-1], camera), "clean": samples[-1].refused is None})
        # "attributes_legible": the fraction of the scenes' attributes that the videos show correctly, counting refused videos too.
        metrics[pipeline] = average(clip_metrics) | {"attributes_legible": summarize(samples)["attributes_legible"]}
        all_samples += samples
    return metrics, all_samples


def measure_patterns(examiner: Examiner, *, count: int) -> tuple[Metrics, list[JudgedVideo]]:
    """Make videos with patterned backgrounds and no `camera` field, and measure how often the camera stands still, as it should."""
    samples = generate_held_out(examiner, count=count, mix=SceneMix(patterns=1.0))
    return summarize(samples) | average([{"camera_still": background_shows_move(sample, "static")} for sample in samples]), samples


def background_shows_move(sample: JudgedVideo, camera: str) -> bool:
    """Return whether the background has a pattern that moves as it would under `camera`.

    `background.cameras` can have more than one move, because stripes may look the same under two moves.
    """
    background = read_background(downscale_frames(sample.frames), t=torch.arange(len(sample.frames)) / FRAME_RATE)
    return background.defect is None and background.pattern != "plain" and camera in dict(background.cameras)
