"""Choose the best of a prompt's drafts (candidate videos), scored by the denoiser's own reconstruction error.

Noise is added to a draft, and the denoiser removes it in one step. The denoiser was trained on real videos, so it also changes
what looks unreal, such as an outline that wobbles or an object that melts into another. The less it changes, the higher the score.
"""

import math
from dataclasses import replace
from itertools import count
from typing import cast

import torch
from jaxtyping import Float
from torch import Tensor

from aiprod_components.calls import SCORING_NOISE_LEVELS, ChooseDraft, Guidance, Refine, Sampling
from aiprod_components.stages.base import Progress, SteppedStage, StepState
from aiprod_components.tensors import AudioLatents, Latents

WORST_PART_DIVISOR = 20  # only the worst 1/20 of the latent positions count, since an artifact fills a small part of the video


def choose_draft[S: StepState](stage: SteppedStage[Refine, S, Latents | AudioLatents], call: ChooseDraft, progress: Progress) -> Latents:
    """Return the draft with the highest score. Drafts that already have a score keep it."""
    drafts = cast(tuple[Latents, ...], call.drafts)
    scored = [draft for draft in drafts if draft.score is not None]
    unscored = [draft for draft in drafts if draft.score is None]
    pass_numbers = count(1)
    total_passes = len(unscored) * len(SCORING_NOISE_LEVELS)
    # Average the error over several noise levels.
    for draft in unscored:
        errors = list[Tensor]()
        for level in SCORING_NOISE_LEVELS:
            errors.append(_error_at(level, stage, draft, call))
            progress.advance(next(pass_numbers), total_passes)
        scored.append(replace(draft, score=_score_of(torch.stack(errors).mean(dim=0))))
    return max(scored, key=lambda draft: draft.score or 0.0)


def _error_at[S: StepState](
    level: float, stage: SteppedStage[Refine, S, Latents | AudioLatents], draft: Latents, call: ChooseDraft
) -> Float[Tensor, "1 T H W"]:
    """Return the squared error of the velocity that the stage predicts at a noise level, at each latent position."""
    # One sampler step from `level` to 0, without guidance.
    # The seed depends only on the level, so all drafts get the same noise at that level.
    sampling = Sampling((level, 0.0), Guidance(), seed=round(100 * level))
    # A `Refine` call adds the noise itself. Without the draft's `noise_state`, the noise depends only on the seed.
    refine = Refine(call.prompt_embeds, replace(draft, noise_state=None), call.video, sampling, call.pins, call.guides, call.loras)
    (state,) = stage.step([stage.start(refine)])
    cleaned = cast(Latents, stage.finish(state))
    # The step moved the latents by `level` times the velocity, so dividing by `level` gives the velocity's error.
    return ((cleaned.video - draft.video) / level).square().mean(dim=1)


def _score_of(error: Float[Tensor, "1 T H W"]) -> float:
    """Return a number from 0 to 1, which is 1 for a draft without any error."""
    worst = error.flatten().topk(error.numel() // WORST_PART_DIVISOR + 1).values
    return math.exp(-worst.mean().item())
