"""Compare samplers, schedulers, kinds of guidance and prompt languages on the demo model (the miniature).

Only stage 1 runs, which makes a draft at half resolution. Every compared setup gets the same held-out prompts and the
same initial noise.
"""

from dataclasses import dataclass, replace

import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from aiprod.training.miniature.dataset import render_clips
from aiprod.training.miniature.quality.examiner import (
    NUM_FRAMES,
    SIZE,
    Examiner,
    Metrics,
    held_out_caption,
    held_out_scenes,
    judge_clip,
    summarize,
)
from aiprod.training.miniature.world.grammar import LANGUAGES, load_lexicon
from aiprod_components.calls import EVALUATIONS_PER_STEP, Denoise, EncodePrompt, Guidance, LoraUse, Projection, Sampling
from aiprod_components.diffusion.schedulers import SCHEDULERS
from aiprod_components.local import NoProgress
from aiprod_components.media.frames import to_bytes

DRAFT_SIZE = SIZE // 2
BATCH = 12  # drafts per batch
# The reference is a second-order sampler with many steps. Its result counts as the exact solution, against which the
# error of other setups is measured.
REFERENCE_SAMPLER, REFERENCE_STEPS = "heun", 100
GUIDED_STEPS = 30  # sampler steps when kinds of guidance are compared
SCHEDULED_STEPS = (10, 30)  # sampler steps when schedulers are compared
CALL_BUDGETS = (12, 20, 40, 80)  # samplers are compared at these numbers of network calls per draft, including those for guidance
STOCHASTIC_SAMPLERS = ("euler_ancestral",)  # these samplers add noise, so they do not converge to the reference
# Spatio-temporal guidance (STG) steers away from a pass that skips a block. Skipping the miniature's first block works best.
STG_GUIDANCE = Guidance(stg_scale=1.0, stg_blocks=(0,))
# Adaptive projected guidance (APG) with its authors' parameters: no component along the prediction, and negative momentum.
# `threshold` limits the RMS of the conditional minus the unconditional prediction. Without a limit, that RMS is about
# 0.1 to 0.4 at high noise.
PROJECTION = Projection(parallel=0.0, threshold=0.05, momentum=-0.5)
# The kinds of guidance that are compared, by their name in the report.
GUIDERS = {
    "none": Guidance(),
    "CFG 3": Guidance(3.0),
    "CFG 3, rescale 0.7": Guidance(3.0, rescale=0.7),
    "CFG 3 at noise levels from 0.3": Guidance(3.0, interval=(0.3, 1.0)),
    "STG 1 in block 0": STG_GUIDANCE,
    "CFG 3 + STG 1 in block 0": replace(STG_GUIDANCE, scale=3.0),
    "APG 3": Guidance(3.0, projection=PROJECTION),
    "CFG 6": Guidance(6.0),
    "APG 6": Guidance(6.0, projection=PROJECTION),
}
# The metrics that the result tables show. A judge checks each attribute that a prompt names, such as the object's colour.
# - "attributes_legible": the fraction of attributes that match.
# - "attributes_right": the same, but all attributes of a blurred or distorted video count as wrong.
# - "all_right": the fraction of videos without any mistake.
SCORES = ("attributes_legible", "attributes_right", "all_right")


@dataclass(frozen=True)
class Setup:
    """Describes one way to sample a draft."""

    guidance: Guidance
    steps: int
    sampler: str = "euler"
    scheduler: str = "shifted_flow"
    loras: tuple[LoraUse, ...] = ()


class Drafts:
    """Samples and judges the drafts of `count` held-out prompts, each with one object on a plain background."""

    def __init__(self, examiner: Examiner, *, count: int, language: str = "en") -> None:
        self.count = count
        self.guidance = examiner.family.sampling.guidance
        # Many more steps than usual, with a second-order sampler, stand for the exact solution.
        self.reference = Setup(self.guidance, REFERENCE_STEPS, REFERENCE_SAMPLER)
        self._scenes = held_out_scenes(count)
        self._captions = [held_out_caption(scene, index, language=language) for index, scene in enumerate(self._scenes)]
        self._examiner = examiner
        self._video = replace(examiner.family.video, num_frames=NUM_FRAMES, height=DRAFT_SIZE, width=DRAFT_SIZE)
        encoder = examiner.stages["text_encoder"]
        self._prompts = [encoder.run(EncodePrompt(caption.text, ""), NoProgress()) for caption in self._captions]
        self._latents = dict[Setup, Float[Tensor, "N C T H W"]]()

    def network_calls(self, setup: Setup) -> int:
        return self._sampling(setup, seed=0).network_calls

    def latents(self, setup: Setup) -> Float[Tensor, "N C T H W"]:
        """Return the drafts before decoding, each made once. The number of a prompt is the seed of its noise."""
        if setup not in self._latents:
            calls = [
                Denoise(prompt, self._video, self._sampling(setup, seed=seed), loras=setup.loras)
                for seed, prompt in enumerate(self._prompts)
            ]
            batches = (calls[start : start + BATCH] for start in range(0, len(calls), BATCH))
            self._latents[setup] = torch.cat([self._examiner.denoise(batch) for batch in batches])
        return self._latents[setup]

    def judge(self, setup: Setup) -> Metrics:
        """Return the network calls of a draft, the fractions of right and legible attributes, and the saturation relative to
        true renders."""
        with torch.inference_mode():
            frames = torch.cat([to_bytes(self._examiner.vae.decode(few)) for few in self.latents(setup).split(BATCH)])
        figures = summarize([judge_clip(clip, caption) for clip, caption in zip(frames, self._captions, strict=True)])
        truth = render_clips(self._scenes, num_frames=NUM_FRAMES, size=DRAFT_SIZE)
        return {
            "network_calls": self.network_calls(setup),
            **{name: figures[name] for name in SCORES},
            "saturation": round(saturation(frames) / saturation(truth), 4),
        }

    def compare(self, setup: Setup) -> Metrics:
        """Judge drafts, and measure their error: the root mean square distance from the reference, whose deviation is about 1."""
        errors = (self.latents(setup) - self.latents(self.reference)).square().mean(dim=(1, 2, 3, 4)).sqrt()
        return {"error": round(errors.mean().item(), 5), **self.judge(setup)}

    def _sampling(self, setup: Setup, *, seed: int) -> Sampling:
        family = self._examiner.family
        shift = family.sampling.shift.at(family.grid.tokens_of(self._video))
        return Sampling(SCHEDULERS[setup.scheduler](setup.steps, shift=shift), setup.guidance, seed, setup.sampler)


def saturation(frames: UInt8[Tensor, "N F Y X 3"]) -> float:
    """Return the mean difference between a pixel's strongest and weakest channel."""
    return float((frames.amax(dim=-1) - frames.amin(dim=-1)).float().mean())


def sampler_table(examiner: Examiner, *, count: int) -> Metrics:
    """Compare the deterministic samplers at the numbers of steps whose network calls are closest to each budget."""
    drafts = Drafts(examiner, count=count)
    rows = dict[str, Metrics]()
    for name in (name for name in EVALUATIONS_PER_STEP if name not in STOCHASTIC_SAMPLERS):
        setups = [Setup(drafts.guidance, steps, name) for steps in range(1, REFERENCE_STEPS + 1)]
        chosen = [min(setups, key=lambda setup, budget=budget: abs(drafts.network_calls(setup) - budget)) for budget in CALL_BUDGETS]
        rows[name] = {str(setup.steps): drafts.compare(setup) for setup in chosen}
    return {"clips": count, "samplers": rows}


def schedule_table(examiner: Examiner, *, count: int) -> Metrics:
    """Compare the schedulers with the Euler sampler, in few steps and in the usual number."""
    drafts = Drafts(examiner, count=count)
    rows = {
        name: {str(steps): drafts.compare(Setup(drafts.guidance, steps, scheduler=name)) for steps in SCHEDULED_STEPS}
        for name in SCHEDULERS
    }
    return {"clips": count, "schedulers": rows}


def guider_table(examiner: Examiner, *, count: int) -> Metrics:
    """Compare kinds of guidance."""
    drafts = Drafts(examiner, count=count)
    rows = {name: drafts.judge(Setup(guidance, GUIDED_STEPS)) for name, guidance in GUIDERS.items()}
    return {"clips": count, "steps": GUIDED_STEPS, "settings": rows}


def language_table(examiner: Examiner, *, count: int) -> Metrics:
    """Compare how well prompts are followed in every language: the same scenes and the same noise, described in that language.

    The drafts of the distilled model are judged: a hundred languages would take days at full size.
    """
    setup = Setup(Guidance(), steps=len(examiner.family.sampling.distilled_sigmas) - 1, loras=(LoraUse("distilled", 1.0),))
    found = {code: Drafts(examiner, count=count, language=code).judge(setup) for code in LANGUAGES}
    relative = {code: round(figures["attributes_legible"] / found["en"]["attributes_legible"], 4) for code, figures in found.items()}
    return {
        "clips": count,
        "count": len(found),
        "of_english": sum(relative.values()) / len(relative),
        "languages": {code: {"name": load_lexicon(code).name, "of_english": relative[code], **found[code]} for code in found},
    }
