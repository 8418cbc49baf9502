"""Plan a pretraining run: complete its recipe, check its clips, and find the parts that are left to train.

If the run's folder already holds a run, that run is resumed, unless the user's settings contradict it.

- The "recipe" is all settings of a run: the user's settings, completed with defaults.
- The "footage" is the run's video clips, after they were checked.
- A "part" is what is trained on its own: one network, or one of the denoiser's training phases (see `parts.py`).
- A part is trained in "rounds". Round 1 is its first training. A finished part that is given more steps gets a round 2.
"""

import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from aiprod.training.data.files import printable_name
from aiprod.training.engine.checkpoints import list_checkpoints
from aiprod.training.engine.devices import check_device
from aiprod.training.engine.starts import (
    RECIPE_FILE,
    RecordedClip,
    check_own_folder,
    check_same_dataset,
    describe_unseen,
    is_run,
    read_recorded_clips,
    record_start,
    unseen_clips,
)
from aiprod.training.finetune.dataset import Watcher, check_new_encoding
from aiprod.training.labels import missing_labels_error
from aiprod.training.model_upload import MODEL_CARD_FILE
from aiprod.training.pretrain.checks import check_estimators, check_output, check_report
from aiprod.training.pretrain.first_weights import check_fits, fields_of_model
from aiprod.training.pretrain.footage import Footage, check_footage, footage_warnings
from aiprod.training.pretrain.model_folder import ModelFolder
from aiprod.training.pretrain.parts import GROUPS, PARTS, PHASES, dependent_parts
from aiprod.training.pretrain.progress import PATH_FILE, Progress, Round
from aiprod.training.pretrain.recipe import (
    ESTIMATORS,
    MIN_SIDE,
    ModelRecipe,
    PartSettings,
    apply_user_settings,
    default_fields,
    default_parts,
)
from aiprod.training.pretrain.stage_2 import BICUBIC, UPSAMPLER_ALONE
from aiprod.training.pretrain.text import TEXT_ENCODER_NAME
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.config_files import read_yaml
from aiprod_components.files.presence import is_file
from aiprod_components.files.user_files import write_file
from aiprod_components.files.written_values import meant_or_all, read_model
from aiprod_components.hub.catalogue import or_default
from aiprod_components.hub.repositories import pinned
from aiprod_components.models.aiprod_v2.text_encoder import frozen_config

# The recipe's fields that cannot change once a run has begun, since all parts depend on them.
FIXED_FIELDS = ("new_model", "weights", "text_encoder", "size", "patch", "design", "dimensions", "seed", "sound", "time")
# The parts that are trained on videos together with their captions.
CAPTIONED_PARTS = {name for name, part in PARTS.items() if part.network in ("denoiser", "refiner") or part.network.startswith("loras/")}
GONE_REASON = "is gone"  # the reason that is recorded for a validation clip that is no longer in the dataset
NEW_RUN_HINT = "begin another model with another --output"  # the advice in errors about a run that cannot be changed

# A function that adapts a recipe to a GPU. Its arguments are the recipe, the footage and the user's settings.
FitRecipe = Callable[[ModelRecipe, Footage, Mapping[str, Any]], ModelRecipe]


@dataclass(frozen=True)
class ModelRun:
    """Describes a planned pretraining run."""

    recipe: ModelRecipe
    footage: Footage
    folder: Path
    parts_to_train: Sequence[str]  # the parts that this command trains; a later command may train others
    # The parts that were begun but must start over, as after `--part NAME --anew`. This includes the parts that depend on them.
    outdated: Sequence[str]
    named: Sequence[str] = ()  # the parts that the user named with --part

    @property
    def output(self) -> Path:
        return Path(self.recipe.output)

    @property
    def progress(self) -> Progress:
        return Progress(self.folder)

    @property
    def rounds(self) -> dict[str, Round]:
        """The next round of every unfinished part, including parts that this command does not train."""
        return self.progress.rounds_left(self.recipe, anew=self.outdated)


def is_model_run(folder: Path) -> bool:
    """Return whether a folder is the run of a new model, and not that of a LoRA."""
    return is_run(folder) and isinstance(content := read_yaml(folder / RECIPE_FILE).content, dict) and "new_model" in content


def plan_model(
    source: Path,
    user_settings: Mapping[str, Any],
    *,
    parts: Sequence[str],
    folder: Path | None,
    watcher: Watcher,
    fit: FitRecipe = lambda recipe, footage, user_settings: recipe,
    anew: bool = False,
    workers: int = 1,
) -> ModelRun:
    """Plan a new run on the clips in `source`, or resume the run if `source` is a run's folder.

    `parts` limits the training to those parts; empty means all. With `anew` they start over. Settings that are not in
    `user_settings` keep their values from the last start. Raises InvalidRequestError if the run cannot begin, or was begun
    with another size.
    """
    named = named_parts(parts)
    if anew and not named:
        raise InvalidRequestError("--anew needs the parts that begin again; add --part, such as --part refiner", field="anew")
    if is_model_run(source):
        check_own_folder(source, folder)
        folder = source
    else:
        user_settings = {"data": str(source), **user_settings}
        folder = folder or Path("runs") / _output_of(user_settings).name
    progress, noted = Progress(folder), _noted_in(folder)
    has_begun = any(map(progress.has_begun, PARTS))
    # If a start saved nothing, a later command may ignore its settings.
    begun = noted if has_begun or folder == source else None
    fields = first_fields(user_settings) if begun is None else begun.model_dump(mode="json")
    if user_settings.get("refinement_sigmas") is not None:
        fields["choose_stage_2"] = False
    recipe = apply_user_settings(fields, user_settings, chosen=named)
    check_device(recipe.device, gpu_is_elsewhere=True)
    original = None if noted is None else _original_of(folder, noted)
    check_output(Path(recipe.output), progress, former_output=None if noted is None else Path(noted.output), is_copy=original is not None)
    if original is not None and "output" not in user_settings and is_file(Path(recipe.output, MODEL_CARD_FILE)):
        raise InvalidRequestError(
            f"{folder} is a copy of {original}, and would change that run's model {recipe.output}; add --output with a new folder, "
            "a copy of the model, or that very one",
            field="output",
        )
    check_report(recipe)
    if recipe.weights is None:
        recipe = _with_text_encoder(recipe, begun, is_wished="text_encoder" in user_settings)
    elif begun is None:
        check_fits(recipe, Path(recipe.weights))
    if begun is not None:
        _check_clips_are_there(recipe, folder)
    if has_begun:  # size and steps stay as they began
        user_settings = {name: wish for name, wish in user_settings.items() if name != "time"}
    rows = read_recorded_clips(folder) if has_begun else []
    if begun is not None and "max_spans" not in user_settings and not progress.rounds_left(begun) and progress.rounds_left(recipe):
        recipe = recipe.model_copy(update={"max_spans": None})  # the limit is only for resuming
    recipe, footage = _with_footage(recipe, user_settings, named=named, noted=rows, watcher=watcher, fit=fit)
    if begun is not None and has_begun:
        check_new_encoding(footage.clips, recipe.encoding, folder=folder)
        if recipe.held_out != begun.held_out:
            _check_never_trained(footage, rows)
        if begun.sound and not recipe.sound and "sound" not in user_settings:
            message = f"{folder} was begun with audio, and no trained clip has any now; put such a clip back, or {NEW_RUN_HINT}"
            raise InvalidRequestError(message, field="data")
    recipe = with_workers(recipe, workers)
    if anew and progress.is_beginning_anew(named):
        watcher.say(f"{', '.join(named)} began anew before, and will resume; to begin once more, delete the checkpoints")
        anew = False
    outdated = [] if begun is None else _outdated(recipe, begun, progress, named=named, anew=anew)
    left = [part for part in progress.rounds_left(recipe, anew=outdated) if part in (named or PARTS)]
    _check_needs(left, outdated, progress)
    _check_begun(recipe, left, outdated, progress)
    run = ModelRun(recipe, footage, folder, left, outdated, named)
    if begun is not None and has_begun:
        if folder != source:
            _check_repeated(run, begun, user_settings)
        _check_seen(run, begun)
        networks = {PARTS[part].network for part in left} | ({TEXT_ENCODER_NAME} if set(left) & set(PHASES) else set[str]())
        ModelFolder(run.output, progress).check_replaceable(
            f"{name}.{kind}" for name in sorted(networks) for kind in ("safetensors", "json")
        )
    check_estimators(recipe, left)
    return run


def _check_repeated(run: ModelRun, begun: ModelRecipe, user_settings: Mapping[str, Any]) -> None:
    """Raise InvalidRequestError where a command names clips, and the run that it has found in its folder is not the one for them."""
    recipe, folder = run.recipe, run.folder
    rows = [row for row in _rows_of(run.footage) if row["reason"] is None]
    check_same_dataset(rows, folder, data=recipe.data, begun_on=begun.data)
    if begun.weights is not None and "weights" not in user_settings:
        message = f"{folder} was begun with --weights {begun.weights}; add that, or {NEW_RUN_HINT}"
        raise InvalidRequestError(message, field="weights")
    sets_steps = "steps" in user_settings or any(isinstance(wish, Mapping) and "steps" in wish for wish in user_settings.values())
    is_trial = all(recipe.parts[part].steps < recipe.preset.steps[part] for part in recipe.trained_parts)
    if is_trial and recipe.time is None and not sets_steps and not run.rounds:
        raise InvalidRequestError(f"{run.output} is a trial, which has ended after fewer steps than usual; {NEW_RUN_HINT}", field="output")


def _check_seen(run: ModelRun, begun: ModelRecipe) -> None:
    """Raise InvalidRequestError for clips, captions and settings that no step which is left would learn from."""
    recipe = run.recipe
    rounds = run.rounds
    rows = _rows_of(run.footage)
    trained = {row["video"] for row in rows if row["reason"] is None and not row["is_held_out"]}
    unseen = unseen_clips(rows, run.folder, steps=_steps_taken(run.progress))
    readers = {"new": {*CAPTIONED_PARTS, "vae", "upsampler", "tiny_decoder", *run.named}, "changed": CAPTIONED_PARTS}
    unlearnt = {kind: sorted(trained.intersection(unseen.get(kind, ()))) for kind, parts in readers.items() if parts.isdisjoint(rounds)}
    changes = [describe_unseen({kind: names}) for kind, names in unlearnt.items() if names]
    for name, parts in (("phase_share", set(PHASES)), ("max_spans", set(PARTS))):
        if getattr(recipe, name) != getattr(begun, name) and parts.isdisjoint(rounds):
            changes.append(f"{name} has changed")
    if changes:
        more = f"complex.steps={2 * recipe.parts['complex'].steps}"
        raise InvalidRequestError(
            f"the denoiser of {run.folder} has ended, and since then {changes[0]}; "
            f"give it more steps, as by adding {more}, or {NEW_RUN_HINT}",
            field="steps",
        )


def _check_never_trained(footage: Footage, noted: Sequence[RecordedClip]) -> None:
    trained = (row for row in noted if row["reason"] is None and not row["is_held_out"])
    if name := next((row["video"] for row in trained if row["digest"] in footage.held_out_digests), None):
        message = f"held_out has {name}, which the run has trained on, so its figures would be too good; take it out of that folder"
        raise InvalidRequestError(message, field="held_out")


def _steps_taken(progress: Progress) -> dict[str, int]:
    return {part: progress.steps_taken(part) for part in PARTS if progress.has_begun(part)}


def record_run(run: ModelRun) -> list[str]:
    """Write the recipe and the clips into the run's folder, and return sentences about what has changed."""
    steps = _steps_taken(run.progress)
    rows = _rows_of(run.footage)
    if steps or run.outdated:  # a held-out clip stays so when it comes back
        present = {row["digest"] for row in rows}
        rows += [
            row | {"reason": GONE_REASON} for row in read_recorded_clips(run.folder) if row["is_held_out"] and row["digest"] not in present
        ]
    changes = record_start(run.recipe.model_dump(mode="json"), rows, run.folder, steps=steps)
    write_file(run.folder / PATH_FILE, os.fsencode(run.folder.resolve()))
    return changes


def named_parts(parts: Sequence[str]) -> list[str]:
    """Return the parts that `--part` names. Raises InvalidRequestError for one that is unknown, or needs labels."""
    named = list[str]()
    for part in (part.lower().replace("-", "_") for part in parts):
        if error := missing_labels_error(part):
            raise InvalidRequestError(error, field="part")
        if part not in (known := (*PARTS, *GROUPS)):
            raise InvalidRequestError(f"--part {part} is unknown; {meant_or_all(part, known, others='there are')}", field="part")
        named += GROUPS.get(part, (part,))
    return named


def first_fields(user_settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return a new run's fields before the user's settings apply. The parts' defaults follow the design and `weights`."""
    fields = default_fields(user_settings.get("new_model"), user_settings) | {"choose_stage_2": True} | _inherited_fields(user_settings)
    return fields | {"parts": default_parts(apply_user_settings(fields, user_settings, chosen=()).preset)}


def _inherited_fields(user_settings: Mapping[str, Any]) -> dict[str, Any]:
    if user_settings.get("weights") is None:
        return {}
    if "text_encoder" in user_settings:
        raise InvalidRequestError("a run with --weights keeps that model's text encoder; leave text_encoder out", field="text_encoder")
    inherited = fields_of_model(Path(str(user_settings["weights"])))
    if tuple(inherited["refinement_sigmas"]) in (BICUBIC, UPSAMPLER_ALONE):  # no refiner can be trained for these
        del inherited["refinement_sigmas"]
    return inherited


def with_workers(recipe: ModelRecipe, workers: int) -> ModelRecipe:
    """Compute so few clips at once that each worker has some of every step."""
    parts: dict[str, PartSettings] = {}
    for part, settings in recipe.parts.items():
        maximum = max(settings.batch // workers, 1)
        parts[part] = settings.model_copy(update={"at_once": maximum}) if settings.micro_batch > maximum else settings
    return recipe.model_copy(update={"parts": parts})


def _output_of(user_settings: Mapping[str, Any]) -> Path:
    if "output" not in user_settings:
        raise InvalidRequestError("a new model needs a folder of its own; add --output FOLDER", field="output")
    return Path(str(user_settings["output"])).resolve()


def _noted_in(folder: Path) -> ModelRecipe | None:
    if not is_run(folder):
        return None
    if not is_model_run(folder):
        raise InvalidRequestError(f"{folder} is the run of a LoRA or a denoiser; name another --folder", field="folder")
    return read_model(folder / RECIPE_FILE, ModelRecipe)


def _original_of(folder: Path, noted: ModelRecipe) -> Path | None:
    """Return the run that a folder is a copy of, while that is still there and writes the same model."""
    if not is_file(folder / PATH_FILE):
        return None
    place = Path(os.fsdecode((folder / PATH_FILE).read_bytes()))
    with suppress(OSError, InvalidRequestError):  # it is gone, or another user's
        if not place.samefile(folder) and read_model(place / RECIPE_FILE, ModelRecipe).output == noted.output:
            return place
    return None


def _with_text_encoder(recipe: ModelRecipe, begun: ModelRecipe | None, *, is_wished: bool) -> ModelRecipe:
    """Name the text encoder by its commit, and check that it is one. A run that goes on has its own copy, and asks no hub."""
    if begun is not None and (not is_wished or recipe.text_encoder == begun.text_encoder.partition("@")[0]):
        return recipe.model_copy(update={"text_encoder": begun.text_encoder})
    name = pinned(or_default(recipe.text_encoder, part="pretrained"))
    return recipe.model_copy(update={"text_encoder": frozen_config(name).tokenizer})


def _check_clips_are_there(recipe: ModelRecipe, folder: Path) -> None:
    for name, place in (("data", recipe.data), ("held_out", recipe.held_out)):
        if place is not None and not Path(place).exists():
            raise InvalidRequestError(
                f"{place} does not exist; say where the clips are now: aiprod train {folder} {name}=CLIPS", field=name
            )


def _with_footage(
    recipe: ModelRecipe,
    user_settings: Mapping[str, Any],
    *,
    named: Sequence[str],
    noted: Sequence[RecordedClip],
    watcher: Watcher,
    fit: FitRecipe,
) -> tuple[ModelRecipe, Footage]:
    """Check the clips, and suit the recipe to them and to the GPU."""
    is_requested = user_settings.get("sound") is True or any(PARTS[part].is_audio for part in named)
    size = recipe.size
    if "time" in user_settings and "size" not in user_settings:  # the time chooses the size, and smaller clips may do for that
        size = size.model_copy(update={"width": MIN_SIDE, "height": MIN_SIDE})
    footage = check_footage(recipe.model_copy(update={"size": size}), watcher, noted=noted)
    fitted = fit(_with_audio(recipe, footage, is_requested=is_requested), footage, user_settings)
    if fitted.size != size:
        footage = check_footage(recipe.model_copy(update={"size": fitted.size}), watcher, noted=noted)
    for warning in footage_warnings(footage):
        watcher.warn(warning)
    return _with_audio(fitted, footage, is_requested=is_requested), footage


def _with_audio(recipe: ModelRecipe, footage: Footage, *, is_requested: bool) -> ModelRecipe:
    if is_requested and not footage.has_audio:
        cause = "no trained clip has audio" if recipe.sound else "the run has sound=false"
        raise InvalidRequestError(f"audio cannot be trained: {cause}; leave out `sound` and its parts", field="sound")
    return recipe.model_copy(update={"sound": footage.has_audio})


def _outdated(recipe: ModelRecipe, begun: ModelRecipe, progress: Progress, *, named: Sequence[str], anew: bool) -> list[str]:
    """Return the begun parts that must begin anew. Raises InvalidRequestError unless the command asks for that."""
    started = [part for part in PARTS if progress.has_begun(part)]
    folder = progress.folder
    if not started:
        return []
    for name in FIXED_FIELDS:
        if (now := getattr(recipe, name)) != (then := getattr(begun, name)):
            raise InvalidRequestError(f"{folder} was begun with {name} {then}, and not {now}; leave it out, or {NEW_RUN_HINT}", field=name)
    changed = [part for part in started if anew and part in named]
    preserved = set(started).difference(changed, dependent_parts(changed))
    if "refiner" in preserved:
        _check_first_sigma(recipe, begun)
    for part in sorted(preserved & recipe.estimators.keys() & begun.estimators.keys()):
        _check_estimator(part, then=begun.estimators[part], now=recipe.estimators[part])
    for part in filter(progress.has_ended, started):
        if part not in changed and (field := _contradicted(recipe, begun, part, progress)):
            if list(named) != [part]:  # of several, as by `--part denoiser --steps N`, it may have been meant for the others
                then, now = (getattr(each.parts[part], field) for each in (begun, recipe))
                raise InvalidRequestError(
                    f"{part} has ended with {part}.{field} {then}, and not {now}; leave it out, give it more {part}.steps to go on, or "
                    f"add --part {part} --anew, which sets it aside with the parts that are built on it",
                    field=f"{part}.{field}",
                )
            changed.append(part)
    return [part for part in started if part in (*changed, *dependent_parts(changed))]


def _check_first_sigma(recipe: ModelRecipe, begun: ModelRecipe) -> None:
    then, now = (each.preset.model.refinement_sigmas[0] for each in (begun, recipe))
    if now != then:
        way_out = "keep that first level, or add --part refiner --anew"
        raise InvalidRequestError(f"the refiner learns refinement_sigmas from {then}, and not {now}; {way_out}", field="refinement_sigmas")


def _check_estimator(part: str, *, then: str, now: str) -> None:
    if now != then:
        field = ESTIMATORS[part]
        way_out = f"leave it out, or add --part {part} --anew"
        raise InvalidRequestError(f"{part} learns from {field} {then}, and not {now}; {way_out}", field=field)


def _contradicted(recipe: ModelRecipe, begun: ModelRecipe, part: str, progress: Progress) -> str | None:
    """Return a setting of a part that has ended which no further step could follow."""
    if part not in begun.parts:  # the user has deleted the lines of an optional part, and kept its folder
        return None
    now, then = recipe.parts[part], begun.parts[part]
    if now.steps < progress.result_of(part).steps:
        return "steps"
    if part in progress.rounds_left(recipe):
        return None
    return next((field for field in ("batch", "learning_rate") if getattr(now, field) != getattr(then, field)), None)


def _rows_of(footage: Footage) -> list[dict[str, Any]]:
    return [
        {
            "video": printable_name(clip.row.name),
            "digest": clip.digest,
            "captions": list(clip.row.captions),
            "is_held_out": clip.digest in footage.held_out_digests,
            "reason": clip.reason or None,
        }
        for clip in footage.clips
    ]


def _check_needs(left: Sequence[str], outdated: Sequence[str], progress: Progress) -> None:
    for part in left:
        for need in PARTS[part].prerequisites:
            if need not in left and (need in outdated or not progress.has_ended(need)):
                raise InvalidRequestError(
                    f"{part} is trained on {need}, which has not ended; add --part {need}, or leave --part out", field="part"
                )


def _check_begun(recipe: ModelRecipe, left: Sequence[str], outdated: Sequence[str], progress: Progress) -> None:
    """Refuse more steps of a part while another has stopped halfway: that one's checkpoint would not see them."""
    halfway = [part for part in PARTS if part not in (*left, *outdated) and list_checkpoints(progress.folders_of(part)[-1])]
    for part in (part for part in left if progress.has_ended(part) and part not in outdated):
        for other in halfway:
            if part in recipe.adapts_to(other) or PARTS[other].network == PARTS[part].network:
                message = f"{other} has stopped halfway, and must end before {part} goes on; add --part {other}, or leave --part out"
                raise InvalidRequestError(message, field="part")
