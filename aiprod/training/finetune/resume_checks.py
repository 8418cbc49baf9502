"""Refuse to resume a fine-tuning run if its result would not be what the command asks for.

A run is refused in two cases:
- The command names another kind of training, trigger word or base weights than the run began with.
- The clips or settings have changed, and too few steps are left to learn from the change.
"""

import shlex
from collections.abc import Mapping, Sequence
from math import ceil
from pathlib import Path
from typing import Any

from aiprod.training.data.check import Clip
from aiprod.training.engine.checkpoints import read_checkpoint, saved_step
from aiprod.training.engine.starts import describe_unseen, unseen_clips
from aiprod.training.finetune.dataset import clip_records
from aiprod.training.finetune.recipe import CHANGEABLE_FIELDS, PATH_FIELDS, TuningRecipe, experts_of, is_same_path
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.files.digests import digest_of_file
from aiprod_components.files.presence import is_file
from aiprod_components.hub.repositories import is_named

STEP_INPUTS_KEY = "seen"  # under this key, a checkpoint stores the settings of its last step (see `describe_step_inputs`)
# CHANGEABLE_FIELDS has all settings that may change on resuming. Of those, the following affect what is learnt.
SCHEDULE_FIELDS = {"batch", "accumulation", "learning_rate", "warmup", "gradient_clip"}
# The settings that are ignored when a resumed run is compared with its checkpoint, because they do not describe what is
# learnt: the other changeable settings (such as the device), paths and names.
UNCOMPARED_FIELDS = {*(CHANGEABLE_FIELDS - SCHEDULE_FIELDS), *PATH_FIELDS, "name", "model", "directory"}
BASE_WEIGHTS_KEY = "the model's weights"  # the key of the weights' digest in `describe_step_inputs`; messages show this text too


def steps_taken(recipe: TuningRecipe, family: Family, *, folder: Path) -> dict[str, int]:
    """Return the last saved step of each denoiser ("expert") that the run trains.

    Wan 2.2 A14B has two experts, with the keys `high_noise` and `low_noise`. A model's only denoiser has the run's name as its key.
    """
    return {expert.label or recipe.name: saved_step(folder / expert.label) for expert in experts_of(recipe, family)}


def describe_step_inputs(recipe: TuningRecipe, family: Family) -> dict[str, Any]:
    """Return everything except the clips that determines a step's result.

    The result has the settings. If the base weights are in a local folder, it also has their digest, because another run may
    overwrite them.
    """
    inputs = recipe.model_dump(mode="json", exclude=UNCOMPARED_FIELDS)
    # `is_named` is true for a name on the Hugging Face Hub, and false for a local path.
    if (weights := recipe.denoiser or recipe.weights) is not None and not is_named(weights):
        file = family.file_of(family.networks_of("denoiser")[0], Path(weights))
        inputs[BASE_WEIGHTS_KEY] = digest_of_file(file) if is_file(file) else None
    return inputs


def check_same_training(recipe: TuningRecipe, begun: TuningRecipe, *, folder: Path) -> None:
    """Raise InvalidRequestError if `recipe` has another kind, trigger word or base weights than the run in `folder`.

    `begun` is the recipe with which that run began. The check also catches a command that omits one of those options.
    """
    differing = [name for name in ("kind", "trigger") if getattr(recipe, name) != getattr(begun, name)]
    # Compare the names without their `@commit`, since the hub may have a newer commit by now.
    new_weights, old_weights = (each.weights and each.weights.partition("@")[0] for each in (recipe, begun))
    if old_weights is not None and new_weights != old_weights and not is_same_path(recipe.weights, begun.weights):
        differing.append("weights")
    if differing:
        name = differing[0]
        raise InvalidRequestError(
            f"{folder} was begun with {name} {getattr(begun, name)} and not {getattr(recipe, name)}; go on with "
            f"`aiprod train {shlex.quote(str(folder))}`, or name another --folder",
            field=name,
        )


def check_enough_steps_left(
    recipe: TuningRecipe, begun: TuningRecipe, family: Family, clips: Sequence[Clip], *, folder: Path, steps: Mapping[str, int]
) -> None:
    """Raise InvalidRequestError if clips or settings have changed since the `steps` taken, and too few steps are left to learn that."""
    if not any(steps.values()):
        return
    left = recipe.steps - min(steps.values())
    epoch = ceil(sum(clip.bucket is not None for clip in clips) / (recipe.batch * recipe.accumulation))
    unseen = unseen_clips(clip_records(clips), folder, steps=steps)
    if left:  # a clip that is gone needs no step, and a run that is shorter than an epoch says so in its plan
        unseen = {kind: names for kind, names in unseen.items() if kind != "gone" and left < epoch <= recipe.steps}
    if unseen:
        change = describe_unseen(unseen)
    else:
        change = None if left else _changed_setting(recipe, begun, family, folder=folder)
    if change is not None:
        state = f"has only {left} of {recipe.steps} steps left" if left else f"has ended after {recipe.steps} steps"
        more = recipe.steps + max(epoch, recipe.steps // 2)
        raise InvalidRequestError(
            f"{folder} {state}, and since its last step {change}; give it more steps, as by adding --steps {more}, or begin a new run "
            "with --folder",
            field="steps",
        )


def _changed_setting(recipe: TuningRecipe, begun: TuningRecipe, family: Family, *, folder: Path) -> str | None:
    now = describe_step_inputs(recipe, family)
    checkpoint = read_checkpoint(folder / experts_of(recipe, family)[-1].label, mmap=True)
    then: dict[str, Any] = checkpoint.get(STEP_INPUTS_KEY) or describe_step_inputs(begun, family)
    name = next((name for name in now if then.get(name, now[name]) != now[name]), None)
    if name is None:
        return None
    return f"{BASE_WEIGHTS_KEY} have changed" if name == BASE_WEIGHTS_KEY else f"{name} has changed from {then[name]} to {now[name]}"
