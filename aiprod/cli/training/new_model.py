"""Implement `aiprod train --new-model`, which plans and trains all networks of a model from clips, into one folder."""

import shlex
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from aiprod.cli.exits import err, warn
from aiprod.cli.terminal import print_fields, print_rows
from aiprod.cli.training.data import together
from aiprod.cli.training.supervision import supervised
from aiprod.cli.training.workers import train_on
from aiprod_components.errors import InvalidRequestError

if TYPE_CHECKING:
    from aiprod.training.finetune.dataset import Watcher
    from aiprod.training.pretrain.footage import Footage
    from aiprod.training.pretrain.planner import ModelRun
    from aiprod.training.pretrain.recipe import ModelRecipe


def train_new_model(
    source: Path, overrides: dict[str, Any], *, parts: Sequence[str], anew: bool, folder: Path | None, workers: int, only_plan: bool
) -> dict[str, Any]:
    """Plan and train the unfinished parts of a model, and return the run's record for --json. A part is one network, such as the VAE.

    `source` has the clips, or is the folder of an earlier run. `folder` is the run's folder, if the user has named one.
    `overrides` are the training settings (fields of the recipe) that the user has set. `workers` is the number of
    training processes. With `anew`, the named `parts` start from scratch. With `only_plan`, the plan is printed and
    nothing is trained.
    """
    with err.status("loading"):
        from aiprod.training.estimate.plan import fit_recipe
        from aiprod.training.pretrain.planner import plan_model
        from aiprod.training.pretrain.run import training_of
    # A user who has no clips yet can get a plan by saying how many hours of clips will come.
    if only_plan and "hours" in overrides and _is_empty(source):
        return {"folder": None, "results": [], **_plan_without_clips(source, overrides, parts=parts, workers=workers)}
    fit = partial(fit_recipe, workers=workers)  # adapts the recipe to the GPU and the time budget

    # `supervised` calls this function with a watcher, which shows progress. If a damaged clip or cache file makes the
    # function fail, `supervised` calls it again.
    def plan_and_train(watcher: "Watcher") -> dict[str, Any]:
        nonlocal anew
        run = plan_model(source, overrides, parts=parts, folder=folder, watcher=watcher, fit=fit, anew=anew, workers=workers)
        anew = False  # a second call must resume, and not start from scratch again
        # If only a plan is wanted and the recipe names a GPU (`card`), the plan is for another machine.
        # This machine's limits are then not checked.
        is_for_this_machine = not only_plan or run.recipe.card is None
        plan = _show_model_plan(run, workers=workers, is_for_this_machine=is_for_this_machine)
        if only_plan:
            # The keys of `run.rounds` are the parts that still need training.
            return {"folder": str(run.folder), "results": [], "missing_parts": list(run.rounds), **plan}
        train_on(workers, training_of(run), watcher)
        missing = list(run.progress.rounds_left(run.recipe))
        _print_outcome(run, missing=missing)
        print_fields([("result", str(run.output))])
        return {"folder": str(run.folder), "results": [str(run.output)], "missing_parts": missing, **plan}

    return supervised(plan_and_train)


def _is_empty(source: Path) -> bool:
    return not source.exists() or (source.is_dir() and not any(source.iterdir()))


def _plan_without_clips(source: Path, overrides: dict[str, Any], *, parts: Sequence[str], workers: int) -> dict[str, Any]:
    """Print the plan for the requested hours of footage, before any clips exist."""
    from aiprod.training.estimate.plan import fit_recipe
    from aiprod.training.pretrain.planner import first_fields, named_parts, with_workers
    from aiprod.training.pretrain.recipe import apply_user_settings

    chosen = named_parts(parts)
    settings = {"data": str(source), "output": ""} | overrides
    recipe = apply_user_settings(first_fields(settings), settings, chosen=chosen)
    if recipe.hours is None:
        raise InvalidRequestError(f"{source} has no clips; say how many hours will come, such as hours=150", field="hours")
    recipe = with_workers(fit_recipe(recipe, None, overrides, workers=workers), workers)
    facts = [("model", _title(recipe)), ("clips", f"none in {source} yet; planned for {recipe.hours:g} hours")]
    planned = [part for part in recipe.trained_parts if part in chosen or not chosen]
    return _print_plan(facts, recipe, None, parts=planned, workers=workers, folder=None)


def _title(recipe: "ModelRecipe") -> str:
    return f"{recipe.preset.model.title}, {recipe.video.describe()} at {recipe.size.frame_rate:g} a second"


def _print_plan(
    facts: Sequence[tuple[str, str]],
    recipe: "ModelRecipe",
    footage: "Footage | None",
    *,
    parts: Sequence[str],
    workers: int,
    folder: Path | None,
) -> dict[str, Any]:
    """Print some facts, then what the run and each of these parts need. With a `folder`, warn of what this machine lacks."""
    from aiprod.training.estimate.gpu import choose_target
    from aiprod.training.estimate.plan import estimate_needs
    from aiprod.training.estimate.report import HEADER, machine_warnings, part_rows, summary_lines, time_budget_warnings

    target = choose_target(recipe, workers=workers)
    needs = estimate_needs(recipe, footage, target)
    print_fields([*facts, *summary_lines(needs, target, parts)])
    rows = list(part_rows(needs, parts)) if parts else []
    if rows:
        print_rows(HEADER, rows)
    for warning in (*time_budget_warnings(needs), *(machine_warnings(needs, folder=folder) if folder and parts else ())):
        warn(f"warning: {warning}")
    table = [dict(zip(HEADER, row, strict=True)) for row in rows]
    return {"plan": table, "recipe": recipe.model_dump(mode="json")}


def _show_model_plan(run: "ModelRun", *, workers: int, is_for_this_machine: bool) -> dict[str, Any]:
    """Print what is trained, on which clips, and at what cost."""
    from aiprod.training.finetune.estimate import format_duration
    from aiprod.training.pretrain.curriculum import has_phase_folders
    from aiprod.training.pretrain.text import count_terms
    from aiprod_components.models.text.video_vocabulary import NUM_TERMS

    recipe = run.recipe
    footage = run.footage
    trained, held_out = (len({span.digest for span in spans}) for spans in (footage.trained, footage.held_out))
    heard = len({span.digest for span in footage.trained if span.has_audio})
    terms = count_terms(caption for span in footage.trained for caption in span.captions)
    rounds = run.rounds
    ended = [part for part in recipe.trained_parts if part not in rounds]
    going_on = [part for part in run.parts_to_train if rounds[part].number > 1]
    facts = [
        ("model", _title(recipe)),
        ("clips", f"{trained} trained, of {format_duration(footage.seconds)} in all; {held_out} held out"),
        *(("left out", line) for line in together({clip.row.name: clip.reason for clip in footage.clips if clip.bucket is None})),
        ("audio", f"of {heard} clips" if recipe.sound else "none"),
        ("text", f"{recipe.text_encoder.partition('@')[0]}; the captions have {terms} of {NUM_TERMS} terms of filming"),
        ("captions", f"in {', '.join(footage.languages) or 'no language that is recognized'}"),
        ("phases", "by their folders" if has_phase_folders(footage.folders) else "by measured motion, light and error"),
        *([("ended", ", ".join(ended))] if ended else []),
        *([("go on", ", ".join(going_on))] if going_on else []),
        *([("begin anew", f"{', '.join(run.outdated)}; what was trained is set aside")] if run.outdated else []),
        *([] if run.parts_to_train else [("steps", "none are left")]),
        ("folder", str(run.folder)),
    ]
    steps = {part: recipe.parts[part].model_copy(update={"steps": rounds[part].steps}) for part in going_on}
    timed = recipe.model_copy(update={"parts": recipe.parts | steps})
    plan = _print_plan(facts, timed, footage, parts=run.parts_to_train, workers=workers, folder=run.folder if is_for_this_machine else None)
    return plan | {"recipe": recipe.model_dump(mode="json")}


def _print_outcome(run: "ModelRun", *, missing: Sequence[str]) -> None:
    from aiprod.training.finetune.report import report_path
    from aiprod.training.model_upload import MODEL_CARD_FILE
    from aiprod.training.pretrain.model_folder import ModelFolder

    if not missing:
        err.say(f"{run.output} is ready; {report_path(run.folder)} shows its figures and videos")
        err.say(f"serve it with: aiprod serve {shlex.quote(str(run.output))}")
        return
    is_unchanged = (run.output / MODEL_CARD_FILE).is_file() or ModelFolder(run.output, run.progress).orphaned_files()
    lacking = f"{run.output} stays as it was, since its successor" if is_unchanged else run.output
    warn(f"{lacking} lacks {', '.join(missing)}; train them with: aiprod train {shlex.quote(str(run.folder))}")
