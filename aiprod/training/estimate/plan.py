"""Adapt a pretraining recipe to a GPU's memory and to a time budget.

A new model is trained in "parts". A part is a network such as the VAE, or one of the five "phases" in which the
denoiser is trained.

The GPU's memory decides three memory settings: `checkpointing` (activation checkpointing), `offloaded` (offloading to
RAM) and each part's `at_once` (its micro-batch size). A time budget decides the resolution and the number of steps.
Settings that the user gave are never changed.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import product
from math import ceil, inf, sqrt
from typing import Any

from aiprod.capacity.gpus import format_bytes
from aiprod.training.estimate.gpu import TargetDevice, choose_target
from aiprod.training.estimate.needs import RunNeeds, resized
from aiprod.training.estimate.steps import step_needs
from aiprod.training.finetune.estimate import format_duration
from aiprod.training.pretrain.design import Dimensions
from aiprod.training.pretrain.footage import Footage
from aiprod.training.pretrain.parts import PHASES
from aiprod.training.pretrain.planner import with_workers
from aiprod.training.pretrain.recipe import MIN_FRAMES, SIDE_MULTIPLE, ModelRecipe, expand_camera_settings
from aiprod.training.pretrain.sizes import SIZES
from aiprod.training.pretrain.times import parse_duration
from aiprod_components.errors import InvalidRequestError

# A time budget may be too short for the phases' default steps. The planner then lowers the resolution until the phases
# get at least this many epochs, and this fraction of their default steps.
MIN_EPOCHS = 2.0
MIN_STEPS_FRACTION = 0.1
# The widths that are tried are this many pixels apart. The number is a multiple of 64, so that the width of stage 1's
# latents divides evenly into patches.
WIDTH_STEP = 128
MIN_WIDTH = 256  # smallest width that is tried, in pixels
# When the planner puts several clips into a micro-batch, it multiplies the estimated memory by this factor. The caution
# costs little, since a smaller micro-batch is hardly slower.
MEMORY_SAFETY_FACTOR = 1.15
MAX_CHECKPOINT_TIME_FRACTION = 0.03  # max fraction of the run's time for saving checkpoints and computing the validation loss
MAX_CHECKPOINT_INTERVAL = 4 * 3600  # max seconds between two saved checkpoints
# To fill a time budget, the default steps of all parts are multiplied by one factor. A binary search finds that factor.
STEP_SCALE_BOUNDS = (1e-6, 1e6)  # the smallest and the largest factor
SEARCH_ITERATIONS = 16
# Parts that never get more than their default steps. The part `preview` turns latents into preview images. It is a
# least-squares fit, which more steps do not improve.
UNSCALED_PARTS = ("preview",)
MAX_VAE_SECONDS = 8 * 3600  # of a time budget. The denoiser waits for the VAE, and should show on the first day whether it learns
# If the user gives one of these settings, the planner chooses the three memory settings from scratch. Otherwise it keeps
# the recipe's, and changes them only to save memory. `card` names the GPU to plan for.
REPLANNING_SETTINGS = {"card", "memory", "time", "device"}


def fit_recipe(recipe: ModelRecipe, footage: Footage | None, user_settings: Mapping[str, Any], *, workers: int = 1) -> ModelRecipe:
    """Adapt a recipe to its GPU, and to its `time` budget if the user gave one.

    `footage` describes the user's training clips. It may be None if the recipe's `hours` states their total length. Raises
    InvalidRequestError if the user's settings do not fit the GPU or the time.
    """
    planner = _Planner(choose_target(recipe, workers=workers), footage, expand_camera_settings(user_settings))
    recipe = planner.with_precision(recipe)
    if "time" in user_settings and recipe.time is not None:
        return planner.with_time(recipe, parse_duration(recipe.time))
    if planner.target.memory_budget is None:
        return recipe
    return planner.with_checkpoint_interval(planner.with_memory(recipe))


def estimate_needs(recipe: ModelRecipe, footage: Footage | None, target: TargetDevice) -> RunNeeds:
    return RunNeeds.of(
        recipe, footage, speed=target.speed(recipe.precision), workers=target.workers, is_on_cpu=target.benchmark_device == "cpu"
    )


def has_enough_training(needs: RunNeeds) -> bool:
    """Return whether the phases get enough training: all their default steps, or at least MIN_STEPS_FRACTION and MIN_EPOCHS."""
    recipe = needs.recipe
    fraction = sum(recipe.parts[phase].steps for phase in PHASES) / sum(recipe.preset.steps[phase] for phase in PHASES)
    return fraction >= 1 or (fraction >= MIN_STEPS_FRACTION and needs.epochs >= MIN_EPOCHS)


@dataclass(frozen=True)
class _Planner:
    """Chooses the settings that the user left open. Each `with_*` method returns an adapted recipe."""

    target: TargetDevice
    footage: Footage | None
    user_settings: Mapping[str, Any]

    def with_precision(self, recipe: ModelRecipe) -> ModelRecipe:
        if "precision" in self.user_settings:
            if recipe.precision == "bfloat16" and not self.target.has_bfloat16:
                raise InvalidRequestError(
                    f"precision is bfloat16, which the {self.target.name} lacks; leave it out, or write precision=float32",
                    field="precision",
                )
            return recipe
        if not self.target.has_bfloat16:
            return recipe.model_copy(update={"precision": "float32"})
        return recipe.model_copy(update={"precision": "bfloat16"}) if self.user_settings.get("card") else recipe

    def with_memory(self, recipe: ModelRecipe) -> ModelRecipe:
        """Return the fastest settings that fit. Raises InvalidRequestError where none do."""
        fitted = self._fitted(recipe)
        if fitted is None:
            raise self._too_large(recipe)
        return fitted

    def with_checkpoint_interval(self, recipe: ModelRecipe) -> ModelRecipe:
        """Save less often where a checkpoint takes long. A resumed run keeps its own interval."""
        is_chosen = recipe.save_every_seconds != ModelRecipe.model_fields["save_every_seconds"].default
        if "save_every_seconds" in self.user_settings or (is_chosen and not REPLANNING_SETTINGS & self.user_settings.keys()):
            return recipe
        needs = self._needs(recipe) if self.target.has_stable_speed else RunNeeds.of(recipe, self.footage, speed=inf)
        minutes = ceil(needs.checkpoint_seconds("simple") / MAX_CHECKPOINT_TIME_FRACTION / 60)
        return recipe.model_copy(
            update={"save_every_seconds": min(max(60.0 * minutes, recipe.save_every_seconds), MAX_CHECKPOINT_INTERVAL)}
        )

    def with_time(self, recipe: ModelRecipe, seconds: float) -> ModelRecipe:
        """Return the recipe at the largest resolution that gets enough steps in this time, or else at the smallest."""
        if not self.target.has_stable_speed:
            raise InvalidRequestError(
                f"time needs the speed of a GPU, and that of {self.target.name} is not known; name one, such as card=gtx1070, or "
                "give --steps instead",
                field="time",
            )
        best = None
        for sized in self._sizes(recipe):
            if (fitted := self._fitted(sized)) is not None:
                best = self._needs(self._with_steps(self.with_checkpoint_interval(fitted), seconds))
                if best.seconds <= seconds and has_enough_training(best):
                    break
        if best is None:
            raise self._too_large(list(self._sizes(recipe))[-1])
        if best.seconds > seconds:
            wished = "fewer steps, " if any(self._is_wished(part, "steps") for part in recipe.parts) else ""
            raise InvalidRequestError(
                f"time is {recipe.time}, and the {self.target.name} needs at least {format_duration(best.seconds)}, of which "
                f"{format_duration(best.encoding_seconds)} encode the clips; "
                f"give more time, {wished}less footage, or a smaller --new-model",
                field="time",
            )
        return best.recipe

    def _needs(self, recipe: ModelRecipe) -> RunNeeds:
        return estimate_needs(recipe, self.footage, self.target)

    def _is_wished(self, part: str, field: str) -> bool:
        own = self.user_settings.get(part)
        by_parts = self.user_settings.get("parts", {}).get(part)
        return field in self.user_settings or any(isinstance(each, Mapping) and field in each for each in (own, by_parts))

    def _sizes(self, recipe: ModelRecipe) -> Iterator[ModelRecipe]:
        """Yield the recipe at its default resolution, then at smaller ones of that aspect ratio, unless the user gave one."""
        if {"width", "height"} & self.user_settings.get("size", {}).keys():
            yield recipe
            return
        own = SIZES[recipe.new_model].model.video
        for width in range(own.width, min(MIN_WIDTH, own.width) - 1, -WIDTH_STEP):
            yield resized(recipe, width=width, height=round(width * own.height / own.width / SIDE_MULTIPLE) * SIDE_MULTIPLE)

    def _fitted(self, recipe: ModelRecipe) -> ModelRecipe | None:
        """Return the recipe with the first memory settings under which all parts fit, and the largest micro-batches; or None."""
        memory_budget = self.target.memory_budget
        if memory_budget is None:
            return recipe
        is_anew = bool(REPLANNING_SETTINGS & self.user_settings.keys())

        def values(name: str) -> list[bool]:
            own = getattr(recipe, name)
            return [own] if name in self.user_settings or (own and not is_anew) else [False, True]

        for offloaded, checkpointing in product(values("offloaded"), values("checkpointing")):
            if offloaded and not checkpointing and "checkpointing" not in self.user_settings:
                continue  # activations outgrow what offloading frees, at any size that needs it
            way = recipe.model_copy(update={"offloaded": offloaded, "checkpointing": checkpointing})
            for part in recipe.trained_parts:
                fitting = (each for each in self._with_rows(way, part, is_anew=is_anew) if self._fits(each, part, memory_budget))
                if (way := next(fitting, None)) is None:
                    break
            else:
                return with_workers(way, self.target.workers)
        return None

    def _fits(self, recipe: ModelRecipe, part: str, memory_budget: float) -> bool:
        is_choice = recipe.parts[part].micro_batch > 1 and not self._is_wished(part, "at_once")
        return self._peak(recipe, part) * (MEMORY_SAFETY_FACTOR if is_choice else 1) <= memory_budget

    def _peak(self, recipe: ModelRecipe, part: str) -> float:
        return step_needs(recipe, part, workers=self.target.workers).peak

    def _with_rows(self, recipe: ModelRecipe, part: str, *, is_anew: bool) -> Iterator[ModelRecipe]:
        """Yield the recipe with each possible micro-batch size of a part, the largest first."""
        settings = recipe.parts[part]
        if self._is_wished(part, "at_once"):
            yield recipe
            return
        for rows in range(settings.batch if is_anew else settings.micro_batch, 0, -1):
            if settings.batch % rows == 0:
                yield _with_parts(recipe, {part: {"at_once": None if rows == settings.batch else rows}})

    def _with_steps(self, recipe: ModelRecipe, seconds: float) -> ModelRecipe:
        """Multiply the default steps of all parts by the largest factor that the time allows."""
        defaults = {part: recipe.preset.steps[part] for part in recipe.parts if not self._is_wished(part, "steps")}
        needs = self._needs(recipe)
        most = {part: recipe.preset.steps[part] for part in UNSCALED_PARTS}
        most["vae"] = max(round(recipe.parts["vae"].steps * MAX_VAE_SECONDS / needs.seconds_of("vae")), recipe.preset.steps["vae"])

        def scaled(factor: float) -> ModelRecipe:
            return _with_parts(
                recipe, {part: {"steps": _rounded(min(own * factor, most.get(part, inf)))} for part, own in defaults.items()}
            )

        low, high = STEP_SCALE_BOUNDS
        for _ in range(SEARCH_ITERATIONS):
            middle = sqrt(low * high)
            low, high = (middle, high) if replace(needs, recipe=scaled(middle)).seconds <= seconds else (low, middle)
        return scaled(low)

    def _too_large(self, recipe: ModelRecipe) -> InvalidRequestError:
        """Return the refusal of a recipe that does not fit, with a change that does."""
        assert self.target.memory_budget is not None
        tightest = recipe.model_copy(update={name: True for name in ("checkpointing", "offloaded") if name not in self.user_settings})
        peaks = {part: self._peak(list(self._with_rows(tightest, part, is_anew=True))[-1], part) for part in recipe.trained_parts}
        part = max(peaks, key=peaks.__getitem__)
        return InvalidRequestError(
            f"the part {part} needs {format_bytes(peaks[part])} at {recipe.video.describe()}, and {self.target.name} has "
            f"{format_bytes(self.target.memory_budget)} for it; {self._way_out(recipe)}",
            field="size",
        )

    def _way_out(self, recipe: ModelRecipe) -> str:
        if self.target.workers > 1 and replace(self, target=replace(self.target, workers=1))._fitted(recipe) is not None:
            return "leave out --workers, whose exchange of gradients takes GPU memory"
        free = _Planner(self.target, self.footage, {"card": recipe.card})
        wished = [name for name in ("checkpointing", "offloaded") if name in self.user_settings and not getattr(recipe, name)]
        wished += [f"{part}.at_once" for part in recipe.parts if self._is_wished(part, "at_once")]
        leave_out = f"leave out {', '.join(wished)}" if wished else ""
        if free._fitted(recipe) is not None:
            return leave_out
        also = f", and {leave_out}" if wished else ""
        for frames in dict.fromkeys((recipe.size.num_frames, MIN_FRAMES)):
            for each in free._sizes(resized(recipe, num_frames=frames)):
                if free._fitted(each) is not None:
                    sizes = " ".join(f"size.{name}={getattr(each.size, name)}" for name in ("width", "height", "num_frames"))
                    return f"begin a run with {sizes}{also}"
        for name in reversed(list(SIZES)[: list(SIZES).index(recipe.new_model)]):
            smaller = {"new_model": name, "size": SIZES[name].model.video, "dimensions": Dimensions.of(SIZES[name].backbone)}
            if free._fitted(recipe.model_copy(update=smaller)) is not None:
                return f"begin a run with --new-model {name} at its own size{also}"
        return "no size of model fits, so use a GPU with more memory, or device=cpu without `card` and `memory`"


def _with_parts(recipe: ModelRecipe, changes: Mapping[str, Mapping[str, Any]]) -> ModelRecipe:
    parts = {part: settings.model_copy(update=changes[part]) if part in changes else settings for part, settings in recipe.parts.items()}
    return recipe.model_copy(update={"parts": parts})


def _rounded(steps: float) -> int:
    """Round to three digits, and to one step at least."""
    return max(round(float(f"{steps:.3g}")), 1)
