"""Carry out a planned pretraining run: train its parts in order, then write the model's folder, a report and a model card.

A part is one network or training phase. A round is one stretch of training for a part. A part gets another round if,
for example, the recipe's steps were raised.

If the output folder already holds a finished model, that model is replaced only after all parts have ended. An unfinished
model is replaced after each part, unless it would lose a network.
"""

import gc
import shutil
import time
from collections.abc import Generator
from contextlib import closing
from functools import partial
from math import isfinite
from pathlib import Path

import torch

from aiprod.training.engine.checkpoints import list_checkpoints
from aiprod.training.engine.loop import Observer, StepMetrics
from aiprod.training.engine.ranks import count_ranks, is_rank_zero, wait_for_all
from aiprod.training.finetune.dataset import Watcher
from aiprod.training.finetune.estimate import format_duration
from aiprod.training.model_upload import MODEL_CARD_FILE
from aiprod.training.objectives.base import Workspace
from aiprod.training.objectives.flow import FlowObjective
from aiprod.training.pretrain.caption_gain import CaptionGainMonitor, learning_warning, read_caption_gains
from aiprod.training.pretrain.first_weights import copy_model
from aiprod.training.pretrain.footage import pick_varied_spans
from aiprod.training.pretrain.model_card import make_model_card
from aiprod.training.pretrain.model_folder import ModelFolder, link_all
from aiprod.training.pretrain.part_objectives import PartObjectives
from aiprod.training.pretrain.parts import PARTS, PHASES
from aiprod.training.pretrain.pixels import FrameReader
from aiprod.training.pretrain.planner import ModelRun, record_run
from aiprod.training.pretrain.progress import (
    CACHE_FOLDER,
    CACHE_SUBFOLDERS,
    INITIAL_WEIGHTS_FOLDER,
    NEW_MODEL_CARD_FOLDER,
    RESULT_FILE,
    SAMPLES_FOLDER,
    WEIGHTS_FOLDER,
    Result,
    Round,
)
from aiprod.training.pretrain.quality import Quality, compare_schedules, make_samples, measure_quality
from aiprod.training.pretrain.report import write_report
from aiprod.training.pretrain.samples import PhaseSampler, measure_vae
from aiprod.training.pretrain.stage_2 import candidate_schedules, is_comparison_due, read_comparison
from aiprod.training.pretrain.text import write_initial_encoder
from aiprod.training.runs import PartToTrain, PlannedTraining, ProgressBar
from aiprod_components.architectures import make_family
from aiprod_components.calibration import calibrate
from aiprod_components.devices.out_of_memory import is_out_of_memory
from aiprod_components.errors import NumericalError
from aiprod_components.families.magnitudes import format_tables
from aiprod_components.families.model_file import FAMILY, MAGNITUDES_FILE, MODEL_FILE
from aiprod_components.files.presence import exists, is_file
from aiprod_components.files.user_files import is_foreign, write_editable, write_file
from aiprod_components.pipelines import parse_request

CALIBRATION_PROMPTS = 2  # number of prompts on which step skipping is calibrated; the result hardly depends on the prompts


def train_model(run: ModelRun, *, watcher: Watcher) -> bool:
    """Train the remaining parts, each from its last checkpoint. Return whether all parts of the model are now finished."""
    training_of(run).train_alone(watcher)
    return not run.progress.rounds_left(run.recipe)


def training_of(run: ModelRun) -> PlannedTraining:
    """Wrap a planned run in the `PlannedTraining` interface, which pretraining shares with fine-tuning."""
    # `is_elastic` says that the run fits in GPU memory with any number of workers.
    return PlannedTraining(
        run.output.name, run.folder, run.recipe, partial(_record_start, run), partial(_parts_to_train, run), is_elastic=True
    )


def _record_start(run: ModelRun, watcher: Watcher) -> None:
    """Prepare the run's folder: move aside the parts that must start over, record the settings, and write the initial weights."""
    progress = run.progress
    # If no part has begun, drop the initial weights and the cache. An earlier start may have made them with other settings.
    if not any(map(progress.has_begun, PARTS)):
        (run.folder / INITIAL_WEIGHTS_FOLDER / RESULT_FILE).unlink(missing_ok=True)  # this file marks these weights as complete
        for folder in (*(run.folder / CACHE_FOLDER / name for name in CACHE_SUBFOLDERS), progress.weights_of(INITIAL_WEIGHTS_FOLDER)):
            shutil.rmtree(folder, ignore_errors=True)
    # `run.outdated` lists the parts that must start over. `run.named` lists the parts that the user chose with --part.
    if run.outdated:
        moved_to = progress.set_aside(run.outdated, named=run.named)
        watcher.say(f"set aside in {moved_to}, to begin anew: {', '.join(run.outdated)}")
    for change in record_run(run):
        watcher.say(change)
    _write_first_weights(run)
    ModelFolder(run.output, progress).adopt()  # creates the output's record of file digests, if it is missing


def _parts_to_train(run: ModelRun, watcher: Watcher) -> Generator[PartToTrain]:
    """Yield each round of training that is left. Then copy the weights to the output folder, and measure and document the model."""
    recipe, progress = run.recipe, run.progress
    if is_rank_zero():
        _gather_weights(run)
    wait_for_all()
    objectives = PartObjectives(recipe, run.footage, cache=run.folder / CACHE_FOLDER, encoder=_first_vae(run), watcher=watcher)
    with closing(objectives.reader):
        # Rounds with a checkpoint are finished first. Resumed later, they would miss what the parts before them learn in this run.
        for only_begun in (True, False):
            rounds = [next_round for part, next_round in progress.rounds_left(recipe).items() if part in run.parts_to_train]
            rounds = [next_round for next_round in rounds if list_checkpoints(next_round.folder) or not only_begun]
            wait_for_all()
            for next_round in rounds:
                earlier = sum(progress.result_of(each).steps for each in filter(progress.has_ended, recipe.trained_parts))
                train = partial(_train_round, run, next_round, objectives, watcher)
                yield PartToTrain(
                    next_round.part, PARTS[next_round.part].title, next_round.folder, objectives.count_steps(next_round), earlier, train
                )
                if count_ranks() == 1 and next_round.part == "refiner" and is_comparison_due(recipe, progress):
                    _choose_stage_2(run, objectives.reader, watcher)
        # Several ranks compare only after the last round, so that none waits for the comparison until it times out.
        if is_rank_zero() and is_comparison_due(recipe, progress):
            _choose_stage_2(run, objectives.reader, watcher)
        if is_rank_zero() and not progress.rounds_left(recipe):
            _write_magnitudes(run, watcher)
            _install_finished(run)
            quality = measure_quality(run, objectives.reader, watcher)
            write_report(run, quality)
            _write_model_card(run, quality, watcher)
            if (gains := read_caption_gains(progress)) and (warning := learning_warning(gains[-1], recipe)):
                watcher.warn(warning)  # again, since the later parts' output has followed it


def _choose_stage_2(run: ModelRun, reader: FrameReader, watcher: Watcher) -> None:
    """Compare the schedules of stage 2, and give the model the best one."""
    comparison = compare_schedules(run, reader, watcher)
    gc.collect()  # hooks hold the stages' networks in cycles
    comparison.write(run.progress)
    _gather_weights(run)
    write_report(run)
    watcher.say(f"stage 2 {comparison.describe()}")


def _install(run: ModelRun, output: ModelFolder) -> None:
    """Copy the latest weights into the output folder. The run's choice of a schedule does not replace one that the user wrote there."""
    recipe = run.recipe
    output.install(replaceable_sigmas=candidate_schedules(recipe.preset.model.refinement_sigmas) if recipe.choose_stage_2 else None)


def _install_finished(run: ModelRun) -> None:
    """Copy the finished model into the output folder."""
    output = ModelFolder(run.output, run.progress)
    _install(run, output)
    if not _is_finished(run.output):  # a part that was set aside and then given up does not fit the new networks
        output.remove(output.orphaned_files())


def _write_magnitudes(run: ModelRun, watcher: Watcher) -> None:
    """Calibrate step skipping (`acceleration: regular`) on held-out captions, and write its table beside the latest weights."""
    family = make_family(FAMILY, weights=str(run.progress.model))
    records = [
        {"prompt": span.captions[0], "seed": seed} for seed, span in enumerate(pick_varied_spans(run.footage.held_out, CALIBRATION_PROMPTS))
    ]
    plans = [parse_request(record, family=family).plan(family) for record in records]
    try:
        tables = [calibrate(plans, family, device=torch.device(run.recipe.device))]
    except (NumericalError, RuntimeError) as error:  # the model is whole without it
        if not isinstance(error, NumericalError) and not is_out_of_memory(error):
            raise
        watcher.warn(f"acceleration regular will skip no pass: {error}")
        tables = []
    write_file(run.progress.model / MAGNITUDES_FILE, format_tables(tables))


def _write_model_card(run: ModelRun, quality: Quality, watcher: Watcher) -> None:
    """Write the model card and its samples. If the model's card has been edited, they go into the run's folder instead."""
    videos = make_samples(run)
    if not is_foreign(run.output / MODEL_CARD_FILE):
        samples = ModelFolder(run.output, run.progress).replace_samples(videos)
        write_editable(run.output / MODEL_CARD_FILE, make_model_card(run, quality, samples))
        return
    folder = run.folder / NEW_MODEL_CARD_FOLDER
    (folder / SAMPLES_FOLDER).mkdir(parents=True, exist_ok=True)
    samples = [f"{SAMPLES_FOLDER}/{number}.mp4" for number in range(len(run.recipe.prompts))]
    for name, video in zip(samples, videos, strict=True):
        write_file(folder / name, video)
    write_file(folder / MODEL_CARD_FILE, make_model_card(run, quality, samples))
    watcher.say(f"{run.output / MODEL_CARD_FILE} and its samples stay as they are; those for the model as it is now are in {folder}")


def _is_finished(output: Path) -> bool:
    return is_file(output / MODEL_CARD_FILE)


def _first_vae(run: ModelRun) -> Path:
    """Return the weights that decide the run's latents: a VAE that goes on keeps its encoder."""
    return run.progress.weights_of("vae" if run.recipe.weights is None else INITIAL_WEIGHTS_FOLDER) / "vae.safetensors"


def _write_first_weights(run: ModelRun) -> None:
    """Fetch the text encoder or copy the given model before the first part, so that a run fails for it now or not at all."""
    recipe, progress = run.recipe, run.progress
    if progress.has_ended(INITIAL_WEIGHTS_FOLDER):
        return
    if recipe.weights is None:
        write_initial_encoder(recipe.text_encoder, progress.weights_of(INITIAL_WEIGHTS_FOLDER), seed=recipe.seed)
    else:
        copy_model(Path(recipe.weights), progress.weights_of(INITIAL_WEIGHTS_FOLDER), with_audio=recipe.sound, parts=recipe.parts)
    progress.end(run.folder / INITIAL_WEIGHTS_FOLDER, Result(steps=0, held_out={}))


def _gather_weights(run: ModelRun) -> None:
    """Let the next part find the latest weights, and the model's folder too while it is unfinished."""
    link_all(run.progress.latest_weights(), run.progress.model)
    model = run.recipe.preset.model
    if (comparison := read_comparison(run.recipe, run.progress)) is not None:
        model = model.model_copy(update={"refinement_sigmas": comparison.winner.sigmas})
    model.write(run.progress.model)
    if not _is_finished(run.output):
        if not exists(run.output / MODEL_FILE):  # first, since a later start knows the folder as its own by it
            run.output.mkdir(parents=True, exist_ok=True)
            write_file(run.output / MODEL_FILE, (run.progress.model / MODEL_FILE).read_bytes())
        output = ModelFolder(run.output, run.progress)
        if not output.orphaned_files():  # they work only with the old networks, and the folder may not serve without them
            _install(run, output)


def _watch_phase(run: ModelRun, objective: FlowObjective, *, folder: Path, watcher: Watcher) -> None:
    """Let a phase write sample videos and measure its caption gain at its checkpoints."""
    sampler = PhaseSampler(run.recipe, objective, folder=folder / SAMPLES_FOLDER)
    monitor = CaptionGainMonitor(objective, run.recipe, run.progress, warn=watcher.warn)

    def on_checkpoint(step: int) -> StepMetrics:
        sampler.sample_if_due(step)
        return monitor.measure(step)

    objective.on_checkpoint = on_checkpoint


def _train_round(run: ModelRun, left: Round, objectives: PartObjectives, watcher: Watcher, observer: Observer, bar: ProgressBar) -> None:
    recipe = run.recipe
    part = left.part
    folder = left.folder
    title = PARTS[part].title
    began = reported = time.monotonic()
    objective = objectives.objective(left, Workspace(FAMILY, weights=run.progress.model, output=folder / WEIGHTS_FOLDER))
    if part in PHASES and isinstance(objective, FlowObjective):
        _watch_phase(run, objective, folder=folder, watcher=watcher)

    def watch(step: int) -> None:
        nonlocal reported
        show(step)
        if is_rank_zero() and time.monotonic() - reported > recipe.save_every_seconds:
            write_report(run)
            reported = time.monotonic()

    with bar as show:
        try:
            held_out = objective.train(folder, watch=watch, observer=observer)
        except NumericalError as error:
            rate = f"{part}.learning_rate is {recipe.parts[part].learning_rate:g}"
            raise NumericalError(f"{title}: {error.message}. {rate}", field=error.field) from error
    del objective
    objectives.reader.keep(())
    if not is_rank_zero():
        return
    finite = {name: loss for name, loss in held_out.items() if isfinite(loss)}  # JSON has no others
    result = Result(steps=recipe.parts[part].steps, held_out=finite)
    losses = ", ".join(f"{loss:.4g}" for loss in held_out.values()) or "none, since no held-out clip suits it"
    if part == "vae":
        device = torch.device(recipe.device)
        found = measure_vae(folder / WEIGHTS_FOLDER, run.footage.held_out, objectives.reader, folder=folder / SAMPLES_FOLDER, device=device)
        result = result.model_copy(update=found._asdict())
        losses += f"; {found.describe()}"
    if part in PHASES and (gains := read_caption_gains(run.progress)):
        losses += f"; caption gain {gains[-1].describe()}"
    run.progress.end(folder, result)
    _gather_weights(run)
    write_report(run)
    watcher.say(f"{title}: ended after {format_duration(time.monotonic() - began)}; held-out loss {losses}")
