"""Plan a fine-tuning run: complete its recipe (the run's settings) with defaults, check its clips, and fit it into GPU memory.

If the output folder already holds a run, that run is resumed, unless the user's settings contradict it.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from importlib.util import find_spec
from math import ceil
from pathlib import Path
from typing import Any

from aiprod.training.data.buckets import count_frames_at_rate, trained_shape
from aiprod.training.data.check import Clip, defect_warnings, is_too_long, trains_audio
from aiprod.training.data.split import MIN_CLIP_SECONDS
from aiprod.training.engine import checkpoints, starts
from aiprod.training.engine.checkpoints import saved_step
from aiprod.training.engine.devices import check_device, device_error, machine_defaults
from aiprod.training.engine.loop import LOG_FILE
from aiprod.training.engine.precision import check_precision
from aiprod.training.engine.starts import check_own_folder, check_same_dataset, is_run
from aiprod.training.finetune.dataset import Watcher, check_dataset, clip_records, order_as_last_start
from aiprod.training.finetune.estimate import Estimate, estimate_run, free_memory
from aiprod.training.finetune.from_lora import with_lora_layout
from aiprod.training.finetune.recipe import (
    DEFAULT_SAMPLE_PIPELINE,
    FULL_TUNING_RATE_FACTOR,
    TuningRecipe,
    as_name,
    check_same_settings,
    experts_of,
    is_changeable,
    lora_files,
    open_family,
    read_tuning_recipe,
    validate_recipe,
    with_changes,
)
from aiprod.training.finetune.resume_checks import check_enough_steps_left, check_same_training, steps_taken
from aiprod.training.finetune.samples import IC_LORA_PIPELINE, check_samples
from aiprod.training.hooks import hooks_of, trainable_models_hint
from aiprod_components.architectures import check_packages, make_family, pin_names
from aiprod_components.errors import InvalidRequestError, UnknownModelError
from aiprod_components.families.base import Family
from aiprod_components.families.training import Expert
from aiprod_components.files.presence import exists
from aiprod_components.files.user_files import check_folder
from aiprod_components.hub.catalogue import CATALOGUE
from aiprod_components.media.films import read_film
from aiprod_components.pipelines import REQUIRED_MEDIA, default_pipeline, pipelines_of
from aiprod_components.values import VideoShape

# A run makes sample videos from prompts, to show its progress. These pipelines cannot make a video from a prompt alone.
NON_SAMPLE_PIPELINES = {*REQUIRED_MEDIA, "text_to_audio"}
CHECKPOINTS_FOLDER = "checkpoints"  # the run's subfolder for the LoRAs or weights that are saved during training
DEFAULT_SAMPLE_ROUNDS = 4  # how often a run makes samples by default, not counting the samples before its first step
# The next two defaults apply if the run teaches a trigger word: a word in the prompt that calls up the trained subject.
# The fraction of clips that are used for prior preservation. On these clips the prompt lacks the trigger word, and the
# LoRA is trained to leave the model's output unchanged.
PRESERVATION_FRACTION = 0.2
# The fraction of clips whose first frame is given, as in image-to-video. It is low, because a given frame already
# shows the subject, and the model then has no need to learn the word.
FIRST_FRAME_FRACTION = 0.1
SAMPLED_CLIPS = 3  # number of clips whose first frame is read, to warn of clips that do not suit the model
THUMBNAIL = VideoShape(1, 64, 64, 16.0)  # how those clips are read: 1 frame of 64x64 pixels, at 16 fps
AUDIO_LAYERS = {"sound", "both"}  # the values of the recipe's `layers` that include audio layers
# Everyday prompts for prior preservation.
ORDINARY_PROMPTS = (
    "a woman walks along a beach at sunset",
    "a man in a suit reads a newspaper at a café table",
    "close-up of an old man's face, he smiles",
    "two children run across a meadow",
    "a crowd crosses a street in the rain, neon signs behind it",
    "a chef cuts vegetables in a bright kitchen",
    "a dog jumps into a lake",
    "a cat sleeps on a windowsill while snow falls outside",
    "a flock of birds rises from a field at dawn",
    "a horse gallops through shallow water, slow motion",
    "a red car drives along a mountain road, seen from above",
    "a train leaves a station at night",
    "a sailing boat on a rough sea under dark clouds",
    "waves break on black rocks",
    "a forest in fog, the camera moves slowly forward",
    "a desert with dunes at noon, wind blows sand",
    "a city skyline at night, time lapse",
    "an empty living room with a fireplace",
    "coffee is poured into a white cup, macro shot",
    "a candle burns on a wooden table in a dark room",
    "a robot walks through a factory hall",
    "an astronaut floats above the earth",
    "a cartoon fox dances under the moon, flat colours",
    "an oil painting of a village, the clouds move",
)


@dataclass(frozen=True)
class Run:
    """Describes a planned fine-tuning run. All its files are in `folder`."""

    recipe: TuningRecipe
    family: Family
    clips: Sequence[Clip]
    folder: Path
    needs: Estimate

    @property
    def experts(self) -> list[Expert[Family]]:
        return experts_of(self.recipe, self.family)

    @property
    def results(self) -> list[Path]:
        """The files that are there when the run has ended, one for each of the `experts`."""
        if self.recipe.kind == "full":
            return [self.family.file_of(self.family.networks_of("denoiser")[0], self.folder)]
        return lora_files(self.recipe, self.family, folder=self.folder)

    @property
    def has_ended(self) -> bool:
        return all(exists(file) for file in self.results)

    @property
    def warning(self) -> str | None:
        """Why the model will not learn these clips, judged by a few of them."""
        sampled = self.used[:: ceil(len(self.used) / SAMPLED_CLIPS)]
        return hooks_of(self.family).warning(self.family, (read_film(clip.row.video, THUMBNAIL)[0] for clip in sampled))

    @property
    def warnings_of_clips(self) -> list[str]:
        """What the model would learn wrongly of the clips, and what it would not see."""
        loss = "are trained only at their beginning, which their captions may not describe; use `aiprod data split --longest`"
        return defect_warnings(self.clips, {loss: is_too_long})

    @property
    def used(self) -> list[Clip]:
        return [clip for clip in self.clips if clip.bucket is not None]


def plan_run(
    source: Path, user_settings: Mapping[str, Any], *, folder: Path | None, watcher: Watcher, workers: int = 1, extends: bool = True
) -> Run:
    """Plan a new run on the clips in `source`, or resume the run in that folder. `user_settings` override the recipe's defaults.

    If it `extends`, a run that was begun may get more steps. Raises InvalidRequestError when it cannot begin, or was begun otherwise.
    """
    if is_run(source):
        check_own_folder(source, folder)
        run = _go_on(source, user_settings, watcher=watcher, workers=workers)
        steps = steps_taken(run.recipe, run.family, folder=source)
        check_enough_steps_left(run.recipe, read_tuning_recipe(source), run.family, run.clips, folder=source, steps=steps)
        return run
    model = user_settings.get("model", "miniature")
    if model in CATALOGUE:
        check_packages(f"model {model}")  # before anything is fetched
    weights = user_settings.get("weights") or pin_names(model, {}).get("weights")  # a short name's, at the commit of today
    try:
        family = make_family(model, weights=weights)
    except UnknownModelError as error:
        raise UnknownModelError(f"model {model!r} is unknown; {trainable_models_hint()}", field="model") from error
    recipe = make_recipe({"data": str(source), "weights": weights, **user_settings}, family, workers=workers)
    folder = folder or Path("runs") / recipe.name
    if is_run(folder):  # what was not wished stays as it was when the run began
        changes = {name: wish for name, wish in user_settings.items() if is_changeable(name) and (extends or name != "steps")}
        begun = read_tuning_recipe(folder)
        check_same_settings(recipe, begun, {name: wish for name, wish in user_settings.items() if name not in changes}, folder=folder)
        check_same_training(recipe, begun, folder=folder)
        run = _go_on(folder, {"data": recipe.data, **changes}, watcher=watcher, workers=workers)
        _check_repeated(run, begun, data=recipe.data, has_steps="steps" in user_settings, is_phase=not extends)
        return run
    _check_machine(recipe, workers=workers)
    family = open_family(recipe)
    names = (recipe.name, *(file.stem for file in lora_files(recipe, family, folder=folder)))
    taken = [name for name in names if name in family.lora_files]
    if taken and recipe.kind != "full":
        raise InvalidRequestError(
            f"{family.name} has a LoRA named {taken[0]} beside its weights, which would be served instead; add name=ANOTHER", field="name"
        )
    check_folder(folder, names=_names_written(recipe, family), field="folder")
    clips = check_dataset(recipe, family, watcher, folder=folder)
    recipe = _with_audio(recipe, user_settings, clips)
    if recipe.from_lora:
        recipe = with_lora_layout(recipe, family, user_fields=user_settings)
    if "num_frames" not in user_settings.get("size", {}) and (shorter := _shortened(recipe, family, clips, workers=workers)):
        allowed = f"{shorter.size.num_frames} frames of each clip, not {recipe.size.num_frames}"
        watcher.warn(f"memory allows {allowed}; smaller ones allow more")
        recipe = shorter
        clips = check_dataset(shorter, family, watcher, folder=folder)
    recipe = _with_steps(recipe, user_settings, family, clips=sum(clip.bucket is not None for clip in clips))
    check_samples(recipe, family, clips)
    return _check(recipe, family, clips, folder=folder, workers=workers)


def _names_written(recipe: TuningRecipe, family: Family) -> list[str]:
    """Return what a run writes into its folder, as glob patterns."""
    network = family.networks_of("denoiser")[0]
    weights = [network, f"{network}.json", f"{network}.safetensors"]
    results = weights if recipe.kind == "full" else [file.name for file in lora_files(recipe, family, folder=Path())]
    labels = [expert.label for expert in experts_of(recipe, family) if expert.label]
    return [*starts.RUN_FILES, *checkpoints.CHECKPOINT_FILE_PATTERNS, LOG_FILE, CHECKPOINTS_FOLDER, *labels, *results]


def _check_repeated(run: Run, begun: TuningRecipe, *, data: str, has_steps: bool, is_phase: bool) -> None:
    """Raise InvalidRequestError where a command names clips, and the run that it has found in its folder is not the one for them."""
    recipe, folder = run.recipe, run.folder
    steps = steps_taken(recipe, run.family, folder=folder)
    if any(steps.values()) or run.has_ended:
        check_same_dataset(clip_records(run.clips), folder, data=data, begun_on=begun.data)
    if is_phase and run.has_ended:  # which is not trained again, also without its checkpoints
        steps = {name: step or recipe.steps for name, step in steps.items()}
    check_enough_steps_left(recipe, begun, run.family, run.clips, folder=folder, steps=steps)
    is_trial = recipe.steps < hooks_of(run.family).defaults(run.family, recipe.teaches_word).min_steps
    if is_trial and not has_steps and min(steps.values()) == recipe.steps:
        usual = _with_steps(recipe, {}, run.family, clips=len(run.used)).steps
        raise InvalidRequestError(
            f"{folder} has ended after {recipe.steps} steps, and without --steps these clips get {usual}; add --steps {usual} to go on, "
            "or begin a new run with --folder",
            field="steps",
        )


def _go_on(folder: Path, changes: Mapping[str, Any], *, watcher: Watcher, workers: int) -> Run:
    """Plan the rest of a run."""
    if others := [name for name in changes if not is_changeable(name)]:
        way_out = f"leave out {', '.join(others)}, or train the clips in another --folder, with --from-lora to keep what a LoRA has learnt"
        raise InvalidRequestError(f"{folder} is a run with a recipe of its own; {way_out}", field=others[0])
    begun = read_tuning_recipe(folder)
    recipe = with_changes(begun, changes)
    is_spaced = "every" in changes.get("samples", {}) or begun.samples != _with_usual_samples(begun).samples
    if not is_spaced:  # else a trial of 20 steps would go on sampling every 5
        recipe = _with_usual_samples(recipe)
    _check_machine(recipe, workers=workers, begun_in=folder)
    family = open_family(recipe)
    if recipe.steps < begun.steps:
        _check_steps(recipe, family, folder=folder)
    if changes.keys() - {"data", "steps"}:
        _check_options(recipe, family)
    clips = check_dataset(recipe, family, watcher, folder=folder)
    if "samples" in changes:
        check_samples(recipe, family, clips)
    return _check(recipe, family, clips, folder=folder, workers=workers)


def _check_steps(recipe: TuningRecipe, family: Family, *, folder: Path) -> None:
    taken = max(saved_step(folder / expert.label) for expert in experts_of(recipe, family))
    if recipe.steps < taken:
        raise InvalidRequestError(
            f"{folder} has taken {taken} steps, and steps is {recipe.steps}; name more in all, or begin another run with --folder",
            field="steps",
        )


def make_recipe(user_settings: dict[str, Any], family: Family, *, workers: int = 1) -> TuningRecipe:
    """Complete the settings by what suits the family. Raises InvalidRequestError naming field, value and way out."""
    kind = user_settings.get("kind", "lora")
    teaches_word = kind == "lora" and bool(user_settings.get("trigger"))
    hooks = hooks_of(family)
    suited = hooks.defaults(family, teaches_word)
    machine = machine_defaults(user_settings)
    offloads_optimizer = kind == "full" and user_settings.get("offloaded")
    has_small_optimizer = machine["device"].startswith("cuda") and find_spec("bitsandbytes") is not None and not offloads_optimizer
    content: dict[str, Any] = {
        "name": as_name(user_settings.get("trigger") or Path(user_settings["data"]).absolute().stem),
        "model": family.name,
        "long_clips": "refused",
        "steps": 1,  # until the clips are counted
        "batch": max(suited.batch, workers),
        "learning_rate": suited.learning_rate * (FULL_TUNING_RATE_FACTOR if user_settings.get("kind") == "full" else 1),
        "rank": suited.rank,
        "layers": list(hooks.layers)[:3],
        "sound": trains_audio(family),  # until the clips' audio is checked
        "checkpointing": suited.checkpointing,
        "optimizer": "muon" if suited.uses_muon and kind != "full" else "adamw8bit" if has_small_optimizer else "adamw",
        "directory": str(Path.cwd()),
        **machine,
        **user_settings,
    }
    if kind == "full" and hooks.offloads:
        content.setdefault("trained_as", "float32")  # bfloat16 rounds small updates away
    if isinstance(content["layers"], str):
        content["layers"] = [content["layers"]]
    if begins := content.get("from_lora"):
        listed = begins if isinstance(begins, list | tuple) else [begins]
        content["from_lora"] = [str(Path(each).absolute()) if Path(each).is_file() else each for each in map(str, listed)]
    samples: dict[str, Any] = {"every": 1, "steps": suited.sample_steps}
    if DEFAULT_SAMPLE_PIPELINE not in family.architecture.pipelines:
        samples["pipeline"] = default_pipeline(family)
    parts: dict[str, dict[str, Any]] = {"size": asdict(trained_shape(family)), "samples": samples}
    if teaches_word:
        parts |= {
            "preservation": {"share": PRESERVATION_FRACTION, "prompts": suited.ordinary_prompts or ORDINARY_PROMPTS, "word_factors": True},
            "given": {"first_frame": FIRST_FRAME_FRACTION},
            "stress": {"composition": suited.composition},
        }
        content.setdefault("noise_spread", suited.noise_spread)
    if not hooks.pins_first_frame(family):
        parts["given"] = {"first_frame": 0.0}
    for name, defaults in parts.items():
        given = user_settings.get(name, {})
        content[name] = {**defaults, **given} if isinstance(given, Mapping) else given
    recipe = validate_recipe(content)
    _check_options(recipe, family)
    return recipe


def _check_options(recipe: TuningRecipe, family: Family) -> None:
    """Raise InvalidRequestError for options that the family lacks, or that contradict each other."""
    hooks = hooks_of(family)
    offered = {"sound": trains_audio(family), "stored_as": hooks.offloads, "trained_as": hooks.offloads}
    offered["offloaded"] = hooks.offloads or recipe.kind == "full"
    for name, is_offered in offered.items():
        if getattr(recipe, name) and not is_offered:
            raise InvalidRequestError(f"{family.name} cannot be trained with the option {name}; leave it out", field=name)
    noises = [expert.noise for expert in hooks.experts(family)]
    if not experts_of(recipe, family):
        raise InvalidRequestError(f"{family.name} has no transformer for {recipe.transformer} noise; leave it out", field="transformer")
    if recipe.kind == "full" and any(noises):
        raise InvalidRequestError(f"--full trains one transformer, and {family.name} has two; leave it out to get LoRAs", field="kind")
    if recipe.kind == "control" and IC_LORA_PIPELINE not in family.architecture.pipelines:
        raise InvalidRequestError(f"{family.name} follows no reference video; leave --control out, or choose --model ltx2", field="control")
    if recipe.given.first_frame and not hooks.pins_first_frame(family):
        when = "always" if family.required_fields else "never"
        raise InvalidRequestError(f"{family.name} is {when} given a first frame; leave given.first_frame out", field="given.first_frame")
    if recipe.offloads_optimizer and (recipe.sharded or recipe.optimizer != "adamw"):
        raise InvalidRequestError("--full offloads only optimizer=adamw, without sharding; set that, or offloaded=false", field="offloaded")
    if recipe.kind != "full" and recipe.trained_as:
        raise InvalidRequestError("trained_as is for --full, since a LoRA is always trained in float32; leave it out", field="trained_as")
    if recipe.kind != "full" and not recipe.layers:
        raise InvalidRequestError(f"layers is empty; choose from {', '.join(hooks.layers)}", field="layers")
    if recipe.samples.pipeline in NON_SAMPLE_PIPELINES:
        message = f"samples.pipeline {recipe.samples.pipeline} makes no video from a caption; leave it out"
        raise InvalidRequestError(message, field="samples.pipeline")
    if "pipeline" in recipe.samples.model_fields_set and recipe.samples.pipeline not in (known := pipelines_of(family)):
        usable = ", ".join(name for name in known if name not in NON_SAMPLE_PIPELINES)
        message = f"samples.pipeline {recipe.samples.pipeline!r} is none of {family.name}; there are {usable}"
        raise InvalidRequestError(message, field="samples.pipeline")
    if trains_audio(family) and not recipe.sound and AUDIO_LAYERS & set(recipe.layers):
        raise InvalidRequestError("the audio layers learn nothing with sound=false; choose layers=video", field="layers")


def _check_machine(recipe: TuningRecipe, *, workers: int, begun_in: Path | None = None) -> None:
    """Raise InvalidRequestError when this machine lacks what the recipe names."""
    elsewhere = recipe.memory is not None or workers > 1  # a plan for another machine's GPU, or for those of a cluster
    if begun_in is None:
        check_device(recipe.device, gpu_is_elsewhere=elsewhere)
    elif error := device_error(recipe.device, gpu_is_elsewhere=elsewhere):
        raise InvalidRequestError(f"{error}, with which {begun_in} was begun; add another, such as device=cpu", field="device")
    if begun_in is None and workers == 1:  # a begun run may go on in an emulated type, and workers have GPUs of their own
        check_precision(recipe.precision, device=recipe.device)
    if recipe.optimizer == "adamw8bit" and find_spec("bitsandbytes") is None:
        other = "add optimizer=adamw" if begun_in is None else "begin another run with --folder"
        raise InvalidRequestError(
            f"optimizer=adamw8bit needs bitsandbytes, which is not installed; run `pip install bitsandbytes`, or {other}", field="optimizer"
        )


def _with_audio(recipe: TuningRecipe, user_settings: Mapping[str, Any], clips: Sequence[Clip]) -> TuningRecipe:
    """Train audio and its layers where clips have some. Raises InvalidRequestError when that was wished, and none has."""
    if any(clip.with_audio for clip in clips):
        return recipe if "layers" in user_settings else recipe.model_copy(update={"layers": ("both",)})
    if recipe.sound and ("sound" in user_settings or AUDIO_LAYERS & set(recipe.layers)):
        raise InvalidRequestError(
            f"{recipe.data}: no clip has audio to train; leave out `sound` and `layers`, or see why with "
            f"`aiprod data check --model {recipe.model}`",
            field="sound",
        )
    return recipe.model_copy(update={"sound": False})


def _with_steps(recipe: TuningRecipe, user_settings: Mapping[str, Any], family: Family, *, clips: int) -> TuningRecipe:
    """Set the steps by the number of clips, and the samples by that of the steps, unless they were wished."""
    suited = hooks_of(family).defaults(family, recipe.teaches_word)
    of_step = recipe.batch * recipe.accumulation * (1 - recipe.preservation.share)
    steps = recipe.steps if "steps" in user_settings else suited.steps(clips, batch=of_step)
    recipe = recipe.model_copy(update={"steps": steps})
    return recipe if "every" in user_settings.get("samples", {}) else _with_usual_samples(recipe)


def _with_usual_samples(recipe: TuningRecipe) -> TuningRecipe:
    return recipe.model_copy(update={"samples": recipe.samples.model_copy(update={"every": max(recipe.steps // DEFAULT_SAMPLE_ROUNDS, 1)})})


def _check(recipe: TuningRecipe, family: Family, clips: Sequence[Clip], *, folder: Path, workers: int) -> Run:
    """Return the run. Raises InvalidRequestError when it does not fit the device."""
    clips = order_as_last_start(clips, recipe, family, folder=folder)
    if recipe.batch < workers:
        raise InvalidRequestError(
            f"batch {recipe.batch} leaves {workers - recipe.batch} of {workers} workers without a clip; raise batch, or lower --workers",
            field="batch",
        )
    recipe, needs = fit_memory(recipe, family, clips, workers=workers)
    if recipe.long_clips == "refused":
        _check_lengths(clips)
    return Run(recipe, open_family(recipe), clips, folder, needs)


def _check_lengths(clips: Sequence[Clip]) -> None:
    """Raise InvalidRequestError for clips whose captions would be learnt with a small part of what they describe."""
    if not (long := [clip for clip in clips if is_too_long(clip)]):
        return
    first = long[0]
    assert first.info is not None
    longest = max(ceil(10 * first.seconds) / 10, MIN_CLIP_SECONDS)
    raise InvalidRequestError(
        f"{len(long)} of {len(clips)} clips are much longer than what is trained, such as {first.row.name} with its first "
        f"{first.seconds:.1f} of {first.info.seconds:.1f} s; divide them with `aiprod data split CLIPS -o FOLDER --longest {longest:g}` "
        "and caption the parts, or add long_clips=beginning to train only the beginning of each",
        field="long_clips",
    )


def _shortened(recipe: TuningRecipe, family: Family, clips: Sequence[Clip], *, workers: int) -> TuningRecipe | None:
    """Return the recipe with the longest clips that fit the memory. None: they fit as they are, or not even a second of them does."""
    for frames in range(recipe.size.num_frames, ceil(recipe.size.frame_rate), -family.grid.time):
        is_whole = frames == recipe.size.num_frames
        with suppress(InvalidRequestError):
            fit_memory(recipe, family, clips if is_whole else [_cut(clip, frames) for clip in clips], workers=workers)
            return None if is_whole else recipe.model_copy(update={"size": recipe.size.model_copy(update={"num_frames": frames})})
    return None


def _cut(clip: Clip, frames: int) -> Clip:
    """Return a clip in the longest bucket that it can get where none has more frames."""
    if clip.info is None or clip.bucket is None or clip.bucket.num_frames == 1:
        return clip
    return replace(clip, bucket=replace(clip.bucket, num_frames=min(frames, count_frames_at_rate(clip.info, clip.bucket.frame_rate))))


def fit_memory(recipe: TuningRecipe, family: Family, clips: Sequence[Clip], *, workers: int = 1) -> tuple[TuningRecipe, Estimate]:
    """Choose the fastest way to store the weights that fits the memory. Raises InvalidRequestError when none does."""
    limits = [limit for limit in (free_memory(recipe.device), recipe.memory and recipe.memory * 1e9) if limit]
    ways = [recipe]
    if workers > 1 and not recipe.offloads_optimizer:
        ways.append(recipe.model_copy(update={"sharded": True}))
    if hooks_of(family).offloads and recipe.kind != "full" and recipe.stored_as in (None, "float8"):
        ways += [recipe.model_copy(update={"stored_as": "float8", "offloaded": offloaded}) for offloaded in (False, True)]
    needs = [estimate_run(way, family, clips, workers=workers) for way in ways]
    for way, need in zip(ways, needs, strict=True):
        if not limits or need.memory <= min(limits):
            return way, need
    minimum = min(need.memory for need in needs)
    of_weights = "share the weights among more --workers, leave --full out, or " if recipe.kind == "full" else ""
    if recipe.kind == "full" and not recipe.offloaded:
        of_weights = f"keep the optimizer in RAM with offloaded=true, {of_weights}"
    raise InvalidRequestError(
        f"the run needs about {minimum / 1e9:.3g} GB on {recipe.device}, and may use {min(limits) / 1e9:.3g} GB; {of_weights}lower "
        "size.num_frames, size.width and size.height, or batch (accumulation makes up for that)",
        field="size",
    )
