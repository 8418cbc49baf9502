"""Measure whether the denoiser learns to follow captions, and warn while a run does not.

The caption gain is the fraction by which the denoiser's error on a held-out clip is lower with the clip's own caption than
with another clip's. A falling loss does not show this: the loss also falls while the denoiser ignores the text.
"""

import random
import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from math import isfinite, sqrt
from statistics import fmean, stdev
from typing import NamedTuple

import torch

from aiprod.training.engine.loop import LOG_FILE, StepMetrics, read_log
from aiprod.training.objectives.backbones import seeded_generator
from aiprod.training.objectives.flow import FlowObjective
from aiprod.training.pretrain.footage import Span
from aiprod.training.pretrain.parts import PHASES
from aiprod.training.pretrain.progress import Progress
from aiprod.training.pretrain.recipe import ModelRecipe
from aiprod.training.pretrain.sources import SpanBatch, SpanSource

NOISE_LEVEL = 0.95  # at lower levels, the noisy latents themselves show what the caption says
MAX_SHARED_WORDS = 2 / 3  # another caption is preferred if it shares less than this fraction of both captions' words
SPARE_BATCHES = 16  # training batches that are searched for another caption, if no held-out clip has one
MIN_GAIN = 0.001  # a smaller gain counts as none
# No denoiser follows captions at first. A run is judged after this many steps, and after this fraction of all phases' steps.
MIN_JUDGED_STEPS = 500
# Steps beyond the size's default ones delay that only as far as they lengthen the learning rate's warm-up.
MIN_JUDGED_FRACTION = 0.02
WARMED_UP_FRACTION = 0.005
GAIN, STANDARD_ERROR = "caption_gain", "caption_gain_standard_error"  # the names in the log and in trackers


class CaptionGain(NamedTuple):
    """Holds the mean gain over the held-out spans. `step` counts the steps of all phases."""

    step: int
    gain: float
    standard_error: float

    def describe(self) -> str:
        return f"{100 * self.gain:.1f} % ± {100 * self.standard_error:.1f}"


class CaptionGainMonitor:
    """Measures the gain during a round of a phase, and calls `warn` the first time that the denoiser is found not to learn."""

    def __init__(self, objective: FlowObjective, recipe: ModelRecipe, progress: Progress, *, warn: Callable[[str], None]) -> None:
        source = objective.source
        assert isinstance(source, SpanSource), "phases train on spans"
        self._objective = objective
        self._recipe = recipe
        self._warn = warn
        self._has_warned = False
        self._earlier_steps = sum(_last_step(read_log(folder / LOG_FILE)) for folder in progress.ended_rounds(PHASES))
        spare = [span for number in range(SPARE_BATCHES) for span in source.draw(number, random.Random(number)).spans]
        self._pairs = list(zip(source.held_out(), other_captions(source.unseen, spare=spare), strict=True))
        if self._pairs and not self._earlier_steps and all(other is None for _, other in self._pairs):
            warn("the clips have the same caption, so the denoiser cannot learn to follow prompts; give each clip its own")

    def measure(self, step: int) -> StepMetrics:
        """Return the metrics to log. There are none if the clips' captions do not differ."""
        gains = [self._gain_of(batch, other, seed=number) for number, (batch, other) in enumerate(self._pairs) if other is not None]
        if not gains or not all(map(isfinite, gains)):
            return {}
        standard_error = stdev(gains) / sqrt(len(gains)) if len(gains) > 1 else 0.0
        found = CaptionGain(self._earlier_steps + step, fmean(gains), standard_error)
        if not self._has_warned and (warning := learning_warning(found, self._recipe)):
            self._warn(warning)
            self._has_warned = True
        return {GAIN: found.gain, STANDARD_ERROR: found.standard_error}

    def _gain_of(self, batch: SpanBatch, other: str, *, seed: int) -> float:
        (span,) = batch.spans

        def error_with(caption: str) -> torch.Tensor:
            captioned = replace(batch, spans=[replace(span, captions=(caption,))])
            noise = torch.randn(captioned.latents.shape, generator=seeded_generator(seed))
            levels = torch.full_like(noise[:, :1], NOISE_LEVEL)
            return self._objective.velocity_error(captioned, noise=noise, levels=levels, appended=None, rng=random.Random(0))

        return 1 - (error_with(span.captions[0]) / error_with(other)).item()


def other_captions(spans: Sequence[Span], *, spare: Sequence[Span]) -> list[str | None]:
    """Return for each held-out span the caption of another that differs from it, or None if there is none.

    The `spare` spans, which are trained, come last: a denoiser that has memorized them would show a gain without generalizing.
    """
    found = list[str | None]()
    for number, span in enumerate(spans):
        first = (number + len(spans) // 2) % len(spans)  # so that each caption is the other one about equally often
        candidates = (other.captions[0] for other in (*spans[first:], *spans[:first], *spare))
        shared = {other: _shared_words(other, span.captions) for other in candidates}
        # Captions from one template differ in only a word or two.
        differing = [other for other in shared if shared[other] < MAX_SHARED_WORDS] or [other for other in shared if shared[other] < 1]
        found.append(differing[0] if differing else None)
    return found


def read_caption_gains(progress: Progress) -> list[CaptionGain]:
    """Return the measurements of all phases, in the order in which they were trained."""
    found = list[CaptionGain]()
    earlier_steps = 0
    for folder in (*progress.ended_rounds(PHASES), *(progress.folders_of(phase)[-1] for phase in PHASES)):
        records = read_log(folder / LOG_FILE)
        found += (CaptionGain(earlier_steps + each["step"], each[GAIN], each[STANDARD_ERROR]) for each in records if GAIN in each)
        earlier_steps += _last_step(records)
    return found


def first_judged_step(recipe: ModelRecipe) -> int:
    """Return the step from which a missing gain is reported."""
    steps = sum(recipe.parts[phase].steps for phase in PHASES)
    default = sum(recipe.preset.steps[phase] for phase in PHASES)
    return round(max(MIN_JUDGED_STEPS, MIN_JUDGED_FRACTION * min(steps, default), WARMED_UP_FRACTION * steps))


def learning_warning(found: CaptionGain, recipe: ModelRecipe) -> str | None:
    """Return the warning for a denoiser that should show a gain by now, and does not."""
    if found.step < first_judged_step(recipe) or found.gain >= max(MIN_GAIN, found.standard_error):
        return None
    return (
        f"the denoiser does not follow captions after {found.step} steps: it predicts held-out clips no better with their own "
        f"captions than with others (caption gain {found.describe()}); check that the captions say what differs between the clips, "
        "add clips, or try another learning rate"
    )


def _shared_words(other: str, captions: Sequence[str]) -> float:
    """Return the largest fraction of words that `other` has in common with one of `captions`."""
    words = _words_of(other)
    return max(len(words & own) / len(words | own) if words | own else 1.0 for own in map(_words_of, captions))


def _words_of(caption: str) -> set[str]:
    return set(re.findall(r"\w+", caption.casefold()))


def _last_step(records: Sequence[StepMetrics]) -> int:
    return int(max((record["step"] for record in records), default=0))
