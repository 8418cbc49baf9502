"""Choose the best of a prompt's drafts (candidate videos), scored by the denoiser's own reconstruction error.

Noise is added to a draft, and the denoiser removes it in one step. The denoiser was trained on real videos, so it changes what looks
unreal: an outline that wobbles, an object that melts into another.
"""

import math
from dataclasses import replace
from itertools import count
from typing import cast

import torch
from jaxtyping import Float
from torch import Tensor

from aiprod_components.calls import SCORING_NOISE_LEVELS, ChooseDraft, Guidance, Refine, Sampling
from aiprod_components.stages.base import Progress, S, SteppedStage
from aiprod_components.tensors import AudioLatents, Latents

WORST_PART_DIVISOR = 20  # only the worst 1/20 of the latent positions count, since an artifact fills a small part of the video


def choose_draft(stage: SteppedStage[Refine, S, Latents | AudioLatents], call: ChooseDraft, progress: Progress) -> Latents:
    """Return the draft with the highest score. Drafts that already have a score keep it."""
    drafts = cast(tuple[Latents, ...], call.drafts)
    scored = [draft for draft in drafts if draft.score is not None]
    unscored = [draft for draft in drafts if draft.score is None]
    passes = count(1)
    total = len(unscored) * len(SCORING_NOISE_LEVELS)
    # Average the error over several noise levels.
    for draft in unscored:
        errors = list[Tensor]()
        for level in SCORING_NOISE_LEVELS:
            errors.append(_error_at(level, stage, draft, call))
            progress.advance(next(passes), total)
        scored.append(replace(draft, score=_score_of(torch.stack(errors).mean(dim=0))))
    return max(scored, key=lambda draft: draft.score or 0.0)


def _error_at(
    level: float, stage: SteppedStage[Refine, S, Latents | AudioLatents], draft: Latents, call: ChooseDraft
) -> Float[Tensor, "1 T H W"]:
    """Return the squared error of the velocity that the stage predicts at a noise level, at each latent position."""
    sampling = Sampling((level, 0.0), Guidance(), seed=round(100 * level))  # different noise for each level, the same for all drafts
    noisy = Refine(call.prompt_embeds, replace(draft, noise_state=None), call.video, sampling, call.pins, call.guides, call.loras)
    (state,) = stage.step([stage.start(noisy)])
    cleaned = cast(Latents, stage.finish(state))
    return ((cleaned.video - draft.video) / level).square().mean(dim=1)


def _score_of(error: Float[Tensor, "1 T H W"]) -> float:
    """Return a number from 0 to 1, which is 1 for a draft without any error."""
    worst = error.flatten().topk(error.numel() // WORST_PART_DIVISOR + 1).values
    return math.exp(-worst.mean().item())
