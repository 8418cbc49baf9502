"""Carry out a planned fine-tuning run: cache the latents, train, make samples along the way, and export the result."""

import fcntl
import gc
import shutil
import time
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import torch
from torch import Tensor, nn

from aiprod.training.data.cache import Cache, Control, Example, default_cache, read_embeds
from aiprod.training.engine.adapters import Adapters
from aiprod.training.engine.checkpoints import read_checkpoint, saved_step
from aiprod.training.engine.cpu_offload import MasterWeights
from aiprod.training.engine.loop import Loop, Observer, Schedule, StepMetrics, step_rng
from aiprod.training.engine.optimizer import Muon
from aiprod.training.engine.precision import autocast
from aiprod.training.engine.ranks import count_ranks, is_rank_zero, own_shard, shard, wait_for_all
from aiprod.training.engine.starts import record_start
from aiprod.training.finetune.dataset import Watcher, clip_records
from aiprod.training.finetune.estimate import format_duration
from aiprod.training.finetune.export import TUNED_NETWORK, export_lora, export_weights
from aiprod.training.finetune.flow import FlowLoss, training_prompts
from aiprod.training.finetune.from_lora import load_initial_lora
from aiprod.training.finetune.new_word import word_direction
from aiprod.training.finetune.planner import CHECKPOINTS_FOLDER, Run
from aiprod.training.finetune.recipe import TuningRecipe, trained_family
from aiprod.training.finetune.report import write_report
from aiprod.training.finetune.resume_checks import STEP_INPUTS_KEY, describe_step_inputs, steps_taken
from aiprod.training.finetune.samples import Sampler, TrainedModel, step_folder_name
from aiprod.training.finetune.served_names import register_loras
from aiprod.training.hooks import hooks_of, layer_pattern
from aiprod.training.runs import PartToTrain, PlannedTraining, ProgressBar
from aiprod_components.devices.out_of_memory import is_out_of_memory
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.families.stage_weights import with_weights
from aiprod_components.families.training import Expert, Placement, TrainedNetwork
from aiprod_components.files.presence import is_file
from aiprod_components.files.user_files import replacing, write_file

LOCK_FILE = ".lock"
# After full fine-tuning, this empty file says that the weights in the run's folder were exported from the latest checkpoint.
EXPORTED_MARKER = ".exported"
OUT_OF_MEMORY_HINT = "lower size.width and size.height"  # the advice in out-of-memory errors


@contextmanager
def claim_run(folder: Path) -> Iterator[None]:
    """Lock a run's folder inside the block. Raises InvalidRequestError if another process is training there.

    The lock is also released if the process dies.
    """
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / LOCK_FILE).open("a") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise InvalidRequestError(
                f"another command trains in {folder} now; wait for it, or begin another run with --folder", field="folder"
            ) from error
        except OSError:  # a network file system without locks
            pass
        yield


def train_run(run: Run, *, watcher: Watcher) -> Path:
    """Train from the last checkpoint to the last step, and return the LoRA's file, or the folder of fully fine-tuned weights.

    `watcher` shows the messages and the progress. A model with two denoisers gets two LoRAs, and the second one's file is returned.
    This function starts no workers. If the process is one rank of a distributed run, all ranks call it, and rank 0 writes the files.
    """
    as_training(run).train_alone(watcher)  # "alone" means without Ray workers
    return result_path(run)


def result_path(run: Run) -> Path:
    return run.folder if run.recipe.kind == "full" else run.results[-1]


def as_training(run: Run) -> PlannedTraining:
    """Wrap a planned run in the `PlannedTraining` interface, which fine-tuning shares with pretraining."""
    return PlannedTraining(run.recipe.name, run.folder, run.recipe, partial(_record_start, run), partial(_parts_to_train, run))


def _record_start(run: Run, watcher: Watcher) -> None:
    """Record the run's settings and clips in its folder, and tell the user what has changed since the last start."""
    if is_rank_zero():
        steps = steps_taken(run.recipe, run.family, folder=run.folder)
        for change in record_start(run.recipe.model_dump(mode="json"), clip_records(run.clips), run.folder, steps=steps):
            watcher.say(change)


def _parts_to_train(run: Run, watcher: Watcher) -> Generator[PartToTrain]:
    """Encode the clips, and yield one part to train for each unfinished denoiser. Then make the last samples and the report."""
    recipe = run.recipe
    family = run.family
    folder = run.folder
    unfinished = [expert.label for expert, file in zip(run.experts, run.results, strict=True) if not _has_ended(run, expert, file)]
    float8_advice = "add stored_as=float8, or " if hooks_of(family).offloads and recipe.kind != "full" and not recipe.stored_as else ""
    with _memory_errors(recipe, "the encoders", way_out=f"{float8_advice}{OUT_OF_MEMORY_HINT}"):
        examples, prompts = _encode(run, watcher)
    gc.collect()  # hooks hold their networks in cycles
    sampler = Sampler(recipe, family, [example for example in examples if example.start == 0], folder=folder)
    if sampler.prompts and is_rank_zero():
        watcher.say("making samples without the LoRA")
        with _memory_errors(recipe, "the samples", way_out=f"add samples.count=0, or {OUT_OF_MEMORY_HINT}"):
            sampler.make(0, None)
    for number, expert in enumerate(run.experts):
        if (label := expert.label) in unfinished:
            title = f"training {label.replace('_', ' ')}".strip()
            train = partial(_train, run, expert, examples, prompts, sampler, watcher)
            yield PartToTrain(label, title, folder / label, recipe.steps, number * recipe.steps, train)
    if is_rank_zero():
        if sampler.prompts:  # they may be new since the last step
            with _memory_errors(recipe, "the samples", way_out=f"add samples.count=0, or {OUT_OF_MEMORY_HINT}"):
                sampler.make(recipe.steps, _as_served(run), expert=run.experts[-1].label)
        _report(run, sampler)
        if recipe.kind != "full":
            register_loras(recipe, family, folder=folder)


def _as_served(run: Run) -> TrainedModel:
    if run.recipe.kind == "full":
        return TrainedModel(with_weights(run.family, TUNED_NETWORK, run.folder))
    return TrainedModel(replace(run.family, lora_folder=run.folder), tuple(file.stem for file in reversed(run.results)))


@contextmanager
def _memory_errors(recipe: TuningRecipe, what: str, *, way_out: str) -> Iterator[None]:
    try:
        yield
    except RuntimeError as error:
        if not is_out_of_memory(error):
            raise
        message = f"{recipe.device} has too little memory for {what}; {way_out}. Another size needs another --folder"
        raise InvalidRequestError(message, field="size") from error


def _has_ended(run: Run, expert: Expert[Family], file: Path) -> bool:
    """Return whether a result is that of the last step. Whole weights of fewer steps stay until they are replaced."""
    is_current = run.recipe.kind != "full" or is_file(run.folder / EXPORTED_MARKER)
    return is_current and is_file(file) and saved_step(run.folder / expert.label) == run.recipe.steps


def _train(
    run: Run,
    expert: Expert[Family],
    examples: Sequence[Example],
    prompts: Mapping[str, Path],
    sampler: Sampler,
    watcher: Watcher,
    observer: Observer,
    bar: ProgressBar,
) -> None:
    """Load one denoiser, take the steps that it has left, and write its result."""
    recipe = run.recipe
    own = run.folder / expert.label
    label = expert.label
    placement = Placement(torch.device(recipe.device), recipe.checkpointing, recipe.offloads_weights, _is_sharded(recipe))
    network = hooks_of(run.family).network(trained_family(recipe, expert.family), placement)
    adapters = None if recipe.kind == "full" else _attach_adapters(run, network, prompts)
    if adapters is not None and not saved_step(own) and (first := load_initial_lora(recipe, run.family, expert)):
        adapters.set_lora(first)
    flow = FlowLoss(recipe, run.family, network, examples, prompts, adapters, expert.levels)
    result = _Result(run, expert, flow, network, adapters)
    loop = make_loop(recipe, flow, result.trained, folder=own, observer=observer, seen=describe_step_inputs(recipe, run.family))

    def watch_step(step: int, metrics: StepMetrics | None) -> None:
        show(step)
        if sampler.prompts and (step % recipe.samples.every == 0 or step == recipe.steps):
            with loop.averaged():
                trained = result.export(
                    run.folder / CHECKPOINTS_FOLDER / ("latest" if recipe.kind == "full" else step_folder_name(step, label))
                )
            if is_rank_zero():  # for which the others' next step waits
                with _out_of_the_way(network.module, recipe):
                    sampler.make(step, trained, expert=label, is_new=True)
                _report(run, sampler)
            if _moves_for_samples(recipe) and recipe.kind == "full":
                loop.connect()

    if loop.step == 0:
        _try_largest(recipe, flow, watcher)
        loop.optimizer.zero_grad()
        result.trained.zero_grad()
        loop.connect()  # or DDP would expect the first step to use all layers that this pass has used
    if is_rank_zero():
        (run.folder / EXPORTED_MARKER).unlink(missing_ok=True)
        result.set_aside(run.folder / CHECKPOINTS_FOLDER / step_folder_name(loop.step, label))
    with bar as show:
        loop.run(watch=watch_step)
    with loop.averaged():
        result.export(run.folder)
    if recipe.kind == "full" and is_rank_zero():
        write_file(run.folder / EXPORTED_MARKER, "")


def _report(run: Run, sampler: Sampler) -> None:
    write_report(run.recipe, sampler.prompts, folder=run.folder, experts=[expert.label for expert in run.experts])


def make_loop(
    recipe: TuningRecipe,
    flow: FlowLoss,
    trained: nn.Module,
    *,
    folder: Path,
    observer: Observer | None = None,
    seen: Mapping[str, Any] | None = None,
) -> Loop:
    """Make the loop of a run, at its last checkpoint if it has one."""
    schedule = Schedule(**recipe.model_dump(include=set(Schedule.model_fields)), checkpoint_every_seconds=recipe.save_every_seconds)
    masters = MasterWeights(trained.parameters()) if recipe.offloads_optimizer else None
    loop = Loop(
        trained,
        flow.loss,
        _make_optimizer(recipe, [(masters or {}).get(parameter, parameter) for parameter in trained.parameters()]),
        schedule,
        folder,
        torch.device(recipe.device),
        getattr(torch, recipe.precision),
        fills_gradients=recipe.sound,  # silent clips do not use the audio layers
        extra_state={STEP_INPUTS_KEY: seen},
        accumulation=recipe.accumulation,
        masters=masters,
        observer=observer or Observer(),
    )
    if state := read_checkpoint(folder, mmap=recipe.sharded):
        loop.resume(state)
    return loop


def _make_optimizer(recipe: TuningRecipe, parameters: list[nn.Parameter]) -> torch.optim.Optimizer:
    settings: dict[str, Any] = {"lr": recipe.learning_rate, "betas": (0.9, 0.99), "weight_decay": recipe.weight_decay}
    if recipe.optimizer == "muon":
        return Muon(parameters, weight_decay=recipe.weight_decay, dtype=getattr(torch, recipe.precision))
    if recipe.optimizer == "adamw8bit":
        from bitsandbytes.optim import AdamW8bit  # pyright: ignore[reportMissingImports]  # optional

        return AdamW8bit(parameters, **settings)
    return torch.optim.AdamW(parameters, **settings, fused=True)


def _is_sharded(recipe: TuningRecipe) -> bool:
    return recipe.sharded and count_ranks() > 1


def _moves_for_samples(recipe: TuningRecipe) -> bool:
    """Return whether the network leaves the GPU to the stages that make samples. Sharded weights take little of it, and stay."""
    return recipe.device.startswith("cuda") and not _is_sharded(recipe)


@contextmanager
def _out_of_the_way(network: nn.Module, recipe: TuningRecipe) -> Iterator[None]:
    if not _moves_for_samples(recipe):
        yield
        return
    network.to("cpu")
    yield
    network.to(recipe.device)


def _encode(run: Run, watcher: Watcher) -> tuple[list[Example], dict[str, Path]]:
    """Return the clips as they are trained, and the file of each encoded caption."""
    reference = run.recipe.reference
    cache = Cache(default_cache(), run.family, device=torch.device(run.recipe.device))
    control = None if reference is None else Control(reference.control, reference.downscale)
    texts = training_prompts(run.recipe, (caption for clip in run.used for caption in clip.row.captions))
    if count_ranks() > 1:  # each encodes some, and then all find everything
        with watcher.progress_bar("encoding clips", len(own_shard(run.used))) as watch:
            cache.encode_clips(own_shard(run.used), control=control, watch=watch)
        cache.encode_texts(own_shard(texts), watch=lambda done: None)
        wait_for_all()
    with watcher.progress_bar("encoding clips", len(run.used)) as watch:
        examples = cache.encode_clips(run.used, control=control, watch=watch)
    with watcher.progress_bar("encoding captions", len(texts)) as watch:
        return examples, cache.encode_texts(texts, watch=watch)


def _attach_adapters(run: Run, network: TrainedNetwork, prompts: Mapping[str, Path]) -> Adapters:
    """Freeze the network, and give its chosen layers the factors of a LoRA.

    Where other prompts are preserved, a new word gets factors of its own, which see nothing but the word.
    """
    torch.manual_seed(run.recipe.seed)
    modules = layer_pattern(run.recipe.layers, run.family)
    fixed = dict[str, Tensor]()
    preservation = run.recipe.preservation
    reader = hooks_of(run.family).reader
    if preservation.share and preservation.word_factors and reader is not None:
        captions = {caption for clip in run.used for caption in clip.row.captions}
        with_word, known = ([read_embeds(file) for text, file in prompts.items() if (text in captions) == new] for new in (True, False))
        fixed[reader] = word_direction(with_word, known)
    return Adapters(network.module, modules=modules, rank=run.recipe.rank, frozen_down=fixed).to(run.recipe.device)


class _Result:
    """Holds and exports what is trained: the network's adapters, or the network itself."""

    def __init__(self, run: Run, expert: Expert[Family], flow: FlowLoss, network: TrainedNetwork, adapters: Adapters | None) -> None:
        self._run = run
        self._flow = flow
        self._network = network.module
        self._adapters = adapters
        self._expert = expert
        self._name = f"{expert.lora_name(run.recipe.name)}.safetensors"
        self.trained = network.module.requires_grad_(True) if adapters is None else adapters
        frozen = hooks_of(run.family).frozen
        for name, layer in network.module.named_modules():
            if frozen is not None and name.endswith(frozen):
                layer.requires_grad_(False)
        if _is_sharded(run.recipe):
            shard(network.module, network.blocks)

    def set_aside(self, place: Path) -> None:
        """Move the LoRA with which a run of fewer steps ended: it must not pass for the result."""
        if self._adapters is not None and is_file(file := self._run.folder / self._name):
            place.mkdir(parents=True, exist_ok=True)
            file.replace(place / self._name)

    def export(self, place: Path) -> TrainedModel:
        """Write it into a folder, checked, and return it as it is served.

        All ranks must take part, since the check asks the network. What others than the first write is removed.
        """
        if is_rank_zero():
            return self._export(place)
        with TemporaryDirectory() as elsewhere:
            return self._export(Path(elsewhere))

    def _export(self, place: Path) -> TrainedModel:
        recipe, family = self._run.recipe, self._run.family
        if self._adapters is None:
            return TrainedModel(export_weights(self._network, place, family=family))
        place.mkdir(parents=True, exist_ok=True)
        export_lora(self._adapters, place / self._name, expert=self._expert, reference=recipe.reference, predict=self._predict)
        partners = [file for file in self._run.results if file.name != self._name and is_file(file)]
        for file in partners if place != self._run.folder else ():  # samples show both transformers' LoRAs
            with replacing(place / file.name) as partial_file:
                shutil.copyfile(file, partial_file)
        return TrainedModel(replace(family, lora_folder=place), (Path(self._name).stem, *(file.stem for file in partners)))

    def _predict(self) -> Tensor:
        with torch.no_grad(), autocast(self._run.recipe.device, getattr(torch, self._run.recipe.precision)):
            return self._flow.velocity_of(self._flow.batches.largest[:1])


def _try_largest(recipe: TuningRecipe, flow: FlowLoss, watcher: Watcher) -> None:
    """Compute the step that needs most memory, so that a run fails now or not at all, and say how long all steps take."""
    began = time.monotonic()
    with _memory_errors(recipe, "the largest clips", way_out="lower size.num_frames, size.width and size.height, or batch"):
        with autocast(recipe.device, getattr(torch, recipe.precision)):
            errors = flow.errors_of(flow.batches.largest, step_rng(recipe.seed, 0))
        errors.each.mean().backward()
    seconds = (time.monotonic() - began) * recipe.accumulation
    watcher.say(f"a step takes up to {seconds:.2g} s, all {recipe.steps} up to {format_duration(recipe.steps * seconds)}")
