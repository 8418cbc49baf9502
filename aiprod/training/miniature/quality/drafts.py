"""Measure what the request option `best_of` gains and costs on the miniature, our demo model.

With `best_of`, a job samples several drafts (stage 1 videos) and refines only the best draft.
The videos are generated once, and all `measure_*` functions here share them.
"""

import time
from collections import defaultdict
from dataclasses import dataclass
from functools import lru_cache
from statistics import fmean
from typing import Any, cast

import torch

from aiprod.training.miniature.dataset import FRAME_RATE, render_clips
from aiprod.training.miniature.quality.examiner import (
    Examiner,
    JudgedVideo,
    Metrics,
    average,
    held_out_caption,
    held_out_scenes,
    judge_clip,
    summarize,
)
from aiprod.training.miniature.world.captions import Caption
from aiprod_components.calls import ChooseDraft
from aiprod_components.evaluation import reward_distances
from aiprod_components.local import NoProgress
from aiprod_components.media.decode import decode_video
from aiprod_components.media.frames import to_bytes
from aiprod_components.media.output.encode import encode_mp4
from aiprod_components.models.reward import RewardHead
from aiprod_components.pipelines import parse_request
from aiprod_components.plan import fill
from aiprod_components.tensors import Frames, Latents

DRAFTS = 4  # the value of `best_of` that is measured
STEPS = 8  # sampler steps per draft


@dataclass(frozen=True)
class Outcome:
    """Holds a finished video, and the CPU seconds that each stage took for it."""

    sample: JudgedVideo
    seconds: dict[str, float]


@dataclass(frozen=True)
class Trial:
    """Holds the results for one prompt."""

    outcomes: dict[int, Outcome]  # the finished video, by the number of drafts (1 or DRAFTS)
    # For each way to choose a draft: the fraction of the prompt's attributes, such as colour, that the chosen draft gets right.
    right: dict[str, float]


def measure_best_of(examiner: Examiner, *, count: int) -> Metrics:
    """Compare videos made from one draft with videos made from the best of DRAFTS, for the same prompts and seeds.

    `count` is the number of prompts. Times are multiples of the denoiser's time for one draft.
    """
    trials = _trials(examiner, count)

    def seconds(drafts: int, stage: str) -> float:
        return sum(trial.outcomes[drafts].seconds.get(stage, 0.0) for trial in trials)

    def row(drafts: int) -> Metrics:
        denoiser_time, reward_time = (round(seconds(drafts, stage) / seconds(1, "denoiser"), 2) for stage in ("denoiser", "reward"))
        return summarize([trial.outcomes[drafts].sample for trial in trials]) | {"time": denoiser_time, "reward_time": reward_time}

    return {str(drafts): row(drafts) for drafts in (1, DRAFTS)}


def measure_choices(examiner: Examiner, *, count: int) -> Metrics:
    """Compare ways to choose among the drafts, by the fraction of attributes that the chosen draft shows correctly.

    The result has these keys:

    - `any`: the mean over all drafts, which a random choice would reach.
    - `by_error`: the draft that the denoiser rates best, by its own prediction error (see `ChooseDraft`).
    - `chosen`: the draft that the reward model rates best.
    - `best`: the draft that really has the most correct attributes.
    """
    return average([trial.right for trial in _trials(examiner, count)])


@torch.inference_mode()
def measure_distances(examiner: Examiner, *, count: int) -> Metrics:
    """Return how far videos are from the true clips of their scenes, on the reward model's features. True clips give the scale."""
    head = cast(RewardHead, examiner.family.load("reward"))
    video = examiner.family.video
    rendered = [render_clips([scene], num_frames=video.num_frames, size=video.height)[0] for scene in held_out_scenes(2 * count)]
    sets = {
        "the true clips as mp4": [decode_video(encode_mp4(Frames(clip[None], FRAME_RATE))) for clip in rendered[:count]],
        "true clips of other scenes": rendered[count:],
        "made from one draft": [trial.outcomes[1].sample.frames for trial in _trials(examiner, count)],
        f"made from the best of {DRAFTS}": [trial.outcomes[DRAFTS].sample.frames for trial in _trials(examiner, count)],
    }
    truth = [head.read(clip).features for clip in rendered[:count]]
    figures = Metrics()
    for name, clips in sets.items():
        frechet, perceptual = reward_distances([(true, head.read(clip).features) for true, clip in zip(truth, clips, strict=True)])
        figures[name] = {"clips": count, "frechet": round(frechet, 4), "perceptual": round(perceptual, 4)}
    return figures


@lru_cache(maxsize=1)
def _trials(examiner: Examiner, count: int) -> list[Trial]:
    return [_trial(examiner, held_out_caption(scene, index), seed=index) for index, scene in enumerate(held_out_scenes(count))]


@torch.inference_mode()
def _trial(examiner: Examiner, caption: Caption, *, seed: int) -> Trial:
    outcomes = dict[int, Outcome]()
    calls = dict[str, Any]()
    results = dict[str, Any]()
    spent = dict[str, float]()
    for count in (1, DRAFTS):
        record = {"prompt": caption.text, "seed": seed, "num_inference_steps": STEPS, "best_of": count}
        seconds = defaultdict[str, float](float)
        for step in parse_request(record, family=examiner.family).plan(examiner.family).steps:
            if count == 1 or step.name not in ("prompt", "draft"):  # these two are the same in both plans
                stage = examiner.stages[step.stage_id]
                start = time.process_time()
                calls[step.name], results[step.name] = step.call, stage.run(fill(step.call, results), NoProgress())
                spent[step.name] = time.process_time() - start
            seconds[step.stage_id] += spent[step.name]
        outcomes[count] = Outcome(judge_clip(decode_video(results["video"].data), caption), seconds)
    drafts = tuple(draft for name, draft in results.items() if name.startswith("draft"))
    right = [fmean(judge_clip(to_bytes(examiner.vae.decode(draft.video))[0], caption).right.values()) for draft in drafts]

    def right_in(chosen: Latents) -> float:
        return next(fraction for fraction, draft in zip(right, drafts, strict=True) if draft.video is chosen.video)

    by_error = examiner.stages["denoiser"].run(ChooseDraft(results["prompt"], drafts, calls["draft"].video), NoProgress())
    return Trial(outcomes, {"any": fmean(right), "by_error": right_in(by_error), "chosen": right_in(results["best"]), "best": max(right)})
