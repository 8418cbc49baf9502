"""a new model's recipe, its footage and a card -> the time, main memory and disk of each part, and of the run"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from statistics import fmean
from typing import Self

from aiprod_capacity.speeds import COPY_SPEED
from aiprod_capacity.training_networks import CAPTION_TOKENS, FLOAT, vae_layers
from aiprod_capacity.training_steps import StepNeeds, forward_flops, latents_of, step_needs
from aiprod_components.models.specified import TEXT_ENCODER
from aiprod_components.training.objectives.backbones import GRID
from aiprod_components.training.objectives.flow import HELD_OUT_LEVELS
from aiprod_components.training.tuning.checkpoints import KEPT
from aiprod_components.training.whole.encoded import KEYFRAMES, MEASURED
from aiprod_components.training.whole.footage import Footage
from aiprod_components.training.whole.part_recipes import TEACHER_PACE
from aiprod_components.training.whole.parts import PHASES
from aiprod_components.training.whole.pixels import HELD_OUT_SPANS, KEPT_BYTES
from aiprod_components.training.whole.recipe import ModelRecipe

# All assumed.
LAYER_SECONDS = 80e-6  # in which the host starts the kernels of one pass through a layer; a card that is faster waits
HOST_UPDATE_SECONDS = 3e-9  # for the optimizer and the average of one number in main memory
DISK_SPEED = 300e6  # bytes a second
DECODED_FRAMES = 300  # a second
PROCESS_BYTES = 3e9  # of Python, torch and the clips of a step
TEXT_BYTES = 1.1e9  # of mT5 base in float32

CONTROLS = ("canny", "flow")
ON_LATENTS = (*PHASES, "refiner", "distilled", *CONTROLS, "sound", "listening")
HALF_NUMBER = 2  # bytes in the cache


def resized(recipe: ModelRecipe, **sizes: int) -> ModelRecipe:
    return recipe.model_copy(update={"size": recipe.size.model_copy(update=sizes)})


@dataclass(frozen=True)
class Amount:
    """How much footage is trained: its spans and their mean frames, its seconds, how many spans have sound, and its captions."""

    spans: float
    num_frames: int
    seconds: float
    heard: float
    captions: float

    @classmethod
    def of(cls, recipe: ModelRecipe, footage: Footage | None) -> Self:
        """Return the recipe's `hours` in whole spans, or else what the footage has."""
        if recipe.hours is not None:
            spans = 3600 * recipe.hours / recipe.video.seconds
            return cls(spans, recipe.size.num_frames, 3600 * recipe.hours, heard=spans * recipe.sound, captions=spans)
        assert footage is not None
        trained = footage.trained
        frames = 1 + GRID.time * round(fmean(span.video.num_frames - 1 for span in trained) / GRID.time)
        captions = {caption for span in trained for caption in span.captions}
        return cls(len(trained), frames, footage.seconds, sum(span.has_sound for span in trained), len(captions))


@dataclass(frozen=True)
class RunNeeds:
    """What a run takes on a device that reaches `speed` FLOP/s (nan: not known).

    `steps` has a step of each part with the longest clips, which decides its memory, and `mean_steps` one that decides its time.
    """

    recipe: ModelRecipe
    amount: Amount
    speed: float
    steps: Mapping[str, StepNeeds]
    mean_steps: Mapping[str, StepNeeds]

    @classmethod
    def of(cls, recipe: ModelRecipe, footage: Footage | None, *, speed: float) -> Self:
        amount = Amount.of(recipe, footage)
        steps = {part: step_needs(recipe, part) for part in recipe.trained_parts}
        mean = resized(recipe, num_frames=amount.num_frames)
        return cls(recipe, amount, speed, steps, steps | {part: step_needs(mean, part) for part in steps if part in ON_LATENTS})

    @cached_property
    def passes(self) -> float:
        """How often the five phases see each clip, on average."""
        return sum(self.recipe.parts[phase].steps * self.steps[phase].clips for phase in PHASES) / self.amount.spans

    @cached_property
    def seconds(self) -> float:
        return self.encoding_seconds + sum(map(self.seconds_of, self.recipe.trained_parts))

    def seconds_of(self, part: str) -> float:
        """Return the time of a part's steps and checkpoints, and of what it alone prepares."""
        step = self._step_seconds(part)
        checkpoints = min(step / self.recipe.save_every_seconds, 1) * self.checkpoint_seconds(part)
        return self.recipe.parts[part].steps * (step + checkpoints) + self._preparing_seconds(part)

    def checkpoint_seconds(self, part: str) -> float:
        """Return how long a part takes to write a checkpoint, and to measure its loss on held-out clips."""
        passes = HELD_OUT_SPANS * len(HELD_OUT_LEVELS) if part in ON_LATENTS else 0
        return self.steps[part].checkpoint / DISK_SPEED + passes * self._pass_seconds[part != "refiner"]

    @cached_property
    def encoding_seconds(self) -> float:
        """The time in which all spans are read and encoded, some of them at both sizes."""
        half = self._encoding_seconds(self.amount.spans, is_half=True)
        return half + self._encoding_seconds(self._subset("refiner", self.recipe.sized.full_spans), is_half=False)

    @cached_property
    def main_memory(self) -> float:
        """The most bytes, with a GPU. A network passes through main memory twice while it is loaded or written."""
        loading = 2 * FLOAT * self.steps["simple"].trained + TEXT_BYTES
        frames = min(KEPT_BYTES, 3 * self._mean.video.pixels * self.amount.spans)
        return PROCESS_BYTES + frames + max(loading, *(step.on_host for step in self.steps.values()))

    @cached_property
    def disk(self) -> Mapping[str, float]:
        """The bytes of each kind of file in the folders of the run and the model."""
        recipe, size, amount = self._mean, self.recipe.sized, self.amount
        frames, height, width = latents_of(recipe, is_half=True)
        frame = HALF_NUMBER * size.vae.latent_channels * height * width
        with_stills = amount.spans + 4 * self._subset("refiner", size.full_spans)
        controls = sum(self._subset(part, size.control_spans) for part in CONTROLS)
        lessons = self._trajectories * len(size.model.distilled_sigmas)
        sounds = amount.heard * recipe.video.seconds * size.audio_vae.sample_rate * 2 * HALF_NUMBER
        denoiser = FLOAT * self.steps["simple"].trained
        return {
            "latents": frame * (with_stills * (frames + KEYFRAMES) + (controls + lessons) * frames),
            "captions and sounds": amount.captions * CAPTION_TOKENS * TEXT_ENCODER.hidden * FLOAT + sounds,
            "checkpoints": KEPT * max(step.checkpoint for step in self.steps.values()),
            # Each part keeps its own, and the model's folder has the last ones.
            "weights": FLOAT * sum(step.trained for step in self.steps.values()) + 1.5 * denoiser + 3 * TEXT_BYTES,
        }

    def left_seconds(self, parts: Sequence[str]) -> float:
        """Return the time of these parts. Clips are encoded for the first phase."""
        return sum(map(self.seconds_of, parts)) + (self.encoding_seconds if "simple" in parts else 0)

    @cached_property
    def _mean(self) -> ModelRecipe:
        """The recipe for clips of the mean length."""
        return resized(self.recipe, num_frames=self.amount.num_frames)

    @cached_property
    def _pass_seconds(self) -> Mapping[bool, float]:
        """The time of the denoiser's pass over a clip, by whether that has half the sides."""
        return {is_half: forward_flops(self._mean, is_half=is_half) / self.speed for is_half in (False, True)}

    @property
    def _trajectories(self) -> int:
        distilled = self.recipe.parts["distilled"]
        return min(self.recipe.sized.trajectories, distilled.steps * distilled.batch)

    def _subset(self, part: str, most: int) -> float:
        settings = self.recipe.parts[part]
        return min(most, settings.steps * settings.batch, self.amount.spans)

    def _step_seconds(self, part: str) -> float:
        step = self.mean_steps[part]
        on_host = step.copied / COPY_SPEED + step.trained * HOST_UPDATE_SECONDS * self.recipe.offloaded
        return max(step.flops / self.speed, step.layers * LAYER_SECONDS) + on_host

    def _preparing_seconds(self, part: str) -> float:
        size = self.recipe.sized
        if part in CONTROLS:
            return self._encoding_seconds(self._subset(part, size.control_spans), is_half=True)
        if part == "distilled":
            passes = 2 * TEACHER_PACE * (len(size.model.distilled_sigmas) - 1)  # with guidance
            return self._trajectories * passes * self._pass_seconds[True]
        return 0.0

    def _encoding_seconds(self, spans: float, *, is_half: bool) -> float:
        """Return the time for so many spans with their keyframes. At half the sides a few frames are decoded again."""
        size, scale = self._mean.size, 2 if is_half else 1
        sides = (size.height // scale, size.width // scale)
        encoder, decoder = vae_layers(self.recipe.sized.vae, (size.num_frames, *sides), number=FLOAT)
        decoded = is_half * min(MEASURED / latents_of(self._mean, is_half=is_half)[0], 1)
        flops = encoder.flops * (1 + KEYFRAMES / size.num_frames) + decoder.flops * decoded
        return spans * (flops / self.speed + size.num_frames / DECODED_FRAMES)
