"""Compute the fine-tuning loss: rectified flow on cached latents, with more noise for clips that have more tokens.

Prior preservation keeps a LoRA from changing what other prompts produce. Some clips get a "preserved" prompt, which lacks
the trigger word. For those clips, the target is the network's own output without the LoRA. So the LoRA learns to show the new
subject only when the prompt has the trigger word.
The empty prompt is preserved too, so its output lacks the new subject. Classifier-free guidance pushes away from that
output, and so toward the new subject.

A clip's audio gets the same noise level as its video, and the audio's mean error is added to the video's.

Training is reproducible: a step's random choices depend only on the recipe (the run's settings), the clips and the step's number.
"""

import random
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import NamedTuple

import torch
from einops import rearrange, reduce
from jaxtyping import Float
from torch import Tensor

from aiprod.training.data.cache import Example, read_conditioning, read_embeds, read_latents
from aiprod.training.data.entries import read_cache_entry
from aiprod.training.data.triggers import without_trigger
from aiprod.training.engine.adapters import Adapters
from aiprod.training.engine.loop import BatchLoss, step_rng
from aiprod.training.engine.loss_weights import LossEmphasis, weigh_changes
from aiprod.training.engine.ranks import all_reduce_sum, own_shard
from aiprod.training.finetune.batches import Batches
from aiprod.training.finetune.recipe import TuningRecipe
from aiprod.training.hooks import hooks_of
from aiprod_components.diffusion.conditioning import add_noise
from aiprod_components.families.base import Family
from aiprod_components.families.training import ALL_NOISE_LEVELS, TrainedNetwork

EMPTY_PROMPT = ""  # the prompt for caption dropout; guidance uses the encoded empty prompt as its unconditional input
# With this probability, a preserved prompt is the clip's own caption without the trigger word. Otherwise it is drawn
# uniformly from that caption and the recipe's generic prompts, such as "two children run across a meadow".
OWN_CAPTION_PROBABILITY = 0.3


class Prompt(NamedTuple):
    """Holds a clip's prompt. If it is `preserved`, the target is the network's output without the LoRA."""

    text: str
    preserved: bool


@dataclass(frozen=True)
class ClipErrors:
    """Holds the mean squared errors of the clips that this rank computes in one batch.

    In shapes, B is the number of clips in the batch, and R is the number that this rank computes.
    """

    clips: tuple[str, ...]  # names of all clips of the batch, on all ranks
    rows: tuple[int, ...]  # indices of the clips that this rank computes
    each: Float[Tensor, "R"]  # the error of each clip in `rows`
    preserved: tuple[int, ...] = ()  # indices of the clips whose prompt is preserved

    def loss(self, all_errors: Float[Tensor, "B"], stress: LossEmphasis) -> Float[Tensor, ""]:
        """Return this rank's contribution to the batch's weighted mean error.

        `all_errors` has the errors of all ranks' clips. `stress` has the recipe's settings for weighting the loss.
        If `stress.hard_clips` is above 0, clips with a larger error weigh more.
        """
        weights = all_errors.clamp(min=1e-12) ** stress.hard_clips
        weights[list(self.preserved)] = weights.mean()  # preserved clips always have small errors, so they get the mean weight
        return (self.each * weights[list(self.rows)]).sum() / weights.sum()

    def of_all_ranks(self) -> Float[Tensor, "B"]:
        """Return the errors of all clips of the batch, gathered from all ranks, without gradients."""
        errors = torch.zeros(len(self.clips), device=self.each.device)
        errors[list(self.rows)] = self.each.detach()
        all_reduce_sum(errors)
        return errors


class FlowLoss:
    """Computes the flow-matching loss of each batch.

    `prompts` maps each text of `training_prompts` to its cached embedding. `adapters` is the LoRA, or None for full
    fine-tuning. Noise levels are drawn from the range `levels`.
    """

    def __init__(
        self,
        recipe: TuningRecipe,
        family: Family,
        network: TrainedNetwork,
        examples: Sequence[Example],
        prompts: Mapping[str, Path],
        adapters: Adapters | None = None,
        levels: tuple[float, float] = ALL_NOISE_LEVELS,
    ) -> None:
        self._recipe = recipe
        self._network = network
        self._prompts = prompts
        self._adapters = adapters
        self._shift = partial(hooks_of(family).shift, family)
        self._grid = family.grid
        self._bounds = levels
        self.batches = Batches(examples, size=recipe.batch, steps=recipe.steps * recipe.accumulation, seed=recipe.seed)

    def loss(self, step: int) -> BatchLoss:
        """Return the loss of a batch. If some clips' errors are not finite, it names only those."""
        errors = self.errors(step)
        of_clips = errors.of_all_ranks()
        broken = tuple(name for name, is_finite in zip(errors.clips, of_clips.isfinite().tolist(), strict=True) if not is_finite)
        return BatchLoss(errors.loss(of_clips, self._recipe.stress), {"loss": of_clips.mean()}, broken or errors.clips)

    def errors(self, step: int) -> ClipErrors:
        return self.errors_of(self.batches.at(step), step_rng(self._recipe.seed, step))

    def errors_of(self, examples: Sequence[Example], rng: random.Random) -> ClipErrors:
        """Return the mean squared error of the predicted velocity, over tokens that are neither given nor masked.

        Random numbers are drawn for all clips, so that each has the same noise whichever rank computes it.
        """
        shape = (len(examples), *self._grid.shape_of(examples[0].video))
        generator = torch.Generator().manual_seed(rng.getrandbits(62))
        levels = self._levels(shape, examples, rng, generator)
        noise = torch.randn(shape, generator=generator)
        audio_noise = self._audio_noise(examples, generator)
        prompts = [self._prompt_for(example, rng) for example in examples]
        preserved = tuple(row for row, prompt in enumerate(prompts) if prompt.preserved)
        own = own_shard(range(len(examples)))
        rows = list(own) or [0]  # a rank without a clip computes one that does not count, since the others wait for it
        each = self._errors(
            [examples[row] for row in rows],
            [prompts[row] for row in rows],
            levels=levels[rows],
            noise=noise[rows],
            audio_noise=None if audio_noise is None else audio_noise[rows],
            compares=bool(preserved),
        )
        return ClipErrors(tuple(example.name for example in examples), tuple(rows), each if own else each * 0, preserved)

    def _audio_noise(self, examples: Sequence[Example], generator: torch.Generator) -> Float[Tensor, "B L C"] | None:
        if examples[0].audio is None:
            return None
        return torch.randn(len(examples), self._grid.audio_tokens_of(examples[0].video), self._grid.channels, generator=generator)

    def _prompt_for(self, example: Example, rng: random.Random) -> Prompt:
        """Draw what a clip is shown with: one of its captions, or a prompt without the trigger."""
        caption = rng.choice((example.caption, *example.other_captions)) if example.other_captions else example.caption
        preservation = self._recipe.preservation
        if preservation.share and rng.random() < preservation.share:
            others = (without_trigger(caption, self._recipe.trigger), *preservation.prompts)
            return Prompt(others[0] if rng.random() < OWN_CAPTION_PROBABILITY else rng.choice(others), preserved=True)
        if rng.random() < self._recipe.caption_dropout:
            return Prompt(EMPTY_PROMPT, preserved=preservation.share > 0)
        return Prompt(caption, preserved=False)

    def _errors(
        self,
        examples: Sequence[Example],
        prompts: Sequence[Prompt],
        *,
        levels: Float[Tensor, "R 1 T H W"],
        noise: Float[Tensor, "R C T H W"],
        audio_noise: Float[Tensor, "R L C"] | None,
        compares: bool,
    ) -> Float[Tensor, "R"]:
        """Return the error of each clip. If `compares`, some rank has a clip that is compared with the network without the LoRA."""
        clean = torch.cat([read_latents(example.latents, name=example.name) for example in examples]).float()
        noisy = add_noise(clean, noise=noise, sigma=levels)
        texts = [prompt.text for prompt in prompts]
        target = rearrange(noise - clean, "b c t h w -> b (t h w) c")
        audio = None
        if audio_noise is not None:
            clean_audio = _audio_latents(examples)
            audio = clean_audio.lerp(audio_noise, reduce(levels, "b c t h w -> b 1 1", "max"))
            target = torch.cat([target, audio_noise - clean_audio], dim=1)
        velocity = self._predict(noisy, audio, levels, examples, texts)
        target = target.to(velocity.device)
        weights = (levels > 0) * _masks(examples, like=levels) * weigh_changes(clean, self._recipe.stress)
        if compares and self._adapters is not None:
            preserved = [row for row, prompt in enumerate(prompts) if prompt.preserved]
            rows = preserved or [0]  # with a sharded network, every rank must take part
            with torch.no_grad(), self._adapters.switched_off():
                preserved_audio = None if audio is None else audio[rows]
                answers = self._predict(
                    noisy[rows], preserved_audio, levels[rows], [examples[row] for row in rows], [texts[row] for row in rows]
                )
            target[preserved] = answers[: len(preserved)].float()
            weights[preserved] = (levels[preserved] > 0).float()
        counted = rearrange(weights, "b 1 t h w -> b (t h w)").to(velocity.device)
        of_video, of_audio = (velocity.float() - target).square().mean(dim=-1).tensor_split([counted.shape[1]], dim=1)
        error = (of_video * counted).sum(dim=1) / counted.sum(dim=1).clamp(min=1e-6)
        return error if audio is None else error + of_audio.mean(dim=1)

    def velocity_of(self, examples: Sequence[Example]) -> Float[Tensor, "B N C"]:
        """Return the network's velocity for these clips at noise level 0.5, with the same noise every time."""
        clean = torch.cat([read_latents(example.latents, name=example.name) for example in examples]).float()
        generator = torch.Generator().manual_seed(0)
        noise = torch.randn(clean.shape, generator=generator)
        levels = torch.full_like(clean[:, :1], 0.5)
        audio_noise = self._audio_noise(examples, generator)
        audio = None if audio_noise is None else _audio_latents(examples).lerp(audio_noise, 0.5)
        return self._predict(
            add_noise(clean, noise=noise, sigma=levels), audio, levels, examples, [example.caption for example in examples]
        )

    def _predict(
        self, noisy: Tensor, audio: Tensor | None, levels: Tensor, examples: Sequence[Example], captions: Sequence[str]
    ) -> Float[Tensor, "B N C"]:
        return self._network.predict(
            noisy,
            levels=levels,
            prompts=[read_embeds(self._prompts[caption]) for caption in captions],
            video=examples[0].video,
            reference=_references(examples),
            noisy_audio=audio,
            extra_inputs=_read_batch_conditioning(examples),
        )

    def _levels(
        self, shape: Sequence[int], examples: Sequence[Example], rng: random.Random, generator: torch.Generator
    ) -> Float[Tensor, "B 1 T H W"]:
        """Draw a noise level for each clip; more tokens need more noise to hide as much. A given first frame has none."""
        shift = self._shift(examples[0].video) + self._recipe.stress.composition
        normal = torch.randn(len(examples), 1, 1, 1, 1, generator=generator)
        drawn = _logit_normal(normal, mean=shift, spread=self._recipe.noise_spread, bounds=self._bounds)
        levels = drawn.expand(-1, 1, *shape[2:]).clone()
        for row in range(len(levels)):
            if rng.random() < self._recipe.given.first_frame and shape[2] > 1:
                levels[row, :, 0] = 0.0
        return levels


def training_prompts(recipe: TuningRecipe, captions: Iterable[str]) -> list[str]:
    """Return all prompts that clips may be shown with."""
    preservation = recipe.preservation
    captions = list(captions)
    others = (*(without_trigger(caption, recipe.trigger) for caption in captions), *preservation.prompts) if preservation.share else ()
    return list(dict.fromkeys((EMPTY_PROMPT, *captions, *others)))


def _logit_normal(normal: Tensor, *, mean: float, spread: float, bounds: tuple[float, float]) -> Tensor:
    """Convert standard normal numbers to levels with normal log-odds. Within `bounds` the distribution keeps its shape."""
    if bounds == ALL_NOISE_LEVELS:
        return torch.sigmoid(mean + spread * normal)
    minimum, maximum = torch.special.ndtr((torch.tensor(bounds).double().logit() - mean) / spread)
    within = torch.special.ndtri(minimum.lerp(maximum, torch.special.ndtr(normal.double())))
    return torch.sigmoid(mean + spread * within).float().clamp(*bounds)


def _read_batch_conditioning(examples: Sequence[Example]) -> dict[str, Tensor]:
    of_clips = [read_conditioning(example.latents) for example in examples]
    return {name: torch.cat([given[name] for given in of_clips]) for name in of_clips[0]}


def _references(examples: Sequence[Example]) -> Tensor | None:
    files = [(example.reference, example.name) for example in examples if example.reference is not None]
    return torch.cat([read_latents(file, name=f"the reference of {name}") for file, name in files]).float() if files else None


def _audio_latents(examples: Sequence[Example]) -> Float[Tensor, "B L C"]:
    return torch.cat([read_latents(each.audio, name=f"the audio of {each.name}") for each in examples if each.audio is not None]).float()


def _masks(examples: Sequence[Example], *, like: Float[Tensor, "B 1 T H W"]) -> Float[Tensor, "B 1 T H W"]:
    """Return how much each latent counts."""
    whole = torch.ones(1, *like.shape[1:])
    return torch.cat([read_cache_entry(each.mask, name=f"the mask of {each.name}")["weights"] if each.mask else whole for each in examples])
