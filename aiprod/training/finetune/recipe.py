"""Define the recipe of a fine-tuning run: its settings, which are saved as recipe.yaml and read when it resumes."""

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from functools import reduce
from pathlib import Path
from typing import Annotated, Any, Literal

from pydantic import AfterValidator, AliasChoices, Field, PositiveFloat, PositiveInt, model_validator

from aiprod.training.engine.checkpoints import saved_step
from aiprod.training.engine.loss_weights import LossEmphasis
from aiprod.training.engine.starts import RECIPE_FILE, write_settings
from aiprod.training.engine.trackers import TrackerName
from aiprod.training.hooks import hooks_of
from aiprod_components.architectures import make_family
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.families.model_file import VideoSize
from aiprod_components.families.stage_weights import with_weights
from aiprod_components.families.training import Expert
from aiprod_components.files.presence import exists, is_file
from aiprod_components.files.written_values import EncodingName, Strict, correct_typos, describe_validation_error, read_model
from aiprod_components.media.controls import CONTROLS

FULL_TUNING_RATE_FACTOR = 0.1  # the default learning rate of full fine-tuning is that of a LoRA times this factor
ALIASES = {"fetched": "offloaded", "divided": "sharded"}  # other names that recipes may use for two fields: alias to field
PATH_FIELDS = ("data", "weights", "denoiser")  # fields that may name a file or a folder
# The fields that may change when a run resumes. The other fields determine the checkpoint's contents, or what is being trained.
CHANGEABLE_FIELDS = {
    *("data", "caption", "encoding", "long_clips", "steps", "batch", "accumulation", "learning_rate", "warmup", "gradient_clip"),
    *("device", "threads", "precision", "memory", "checkpointing", "stored_as", "offloaded", "sharded"),
    *("save_every_seconds", "samples", "report_to"),
}
DEFAULT_SAMPLE_PIPELINE = "ti2vid_one_stage"
# The control signals, such as edges, that a LoRA can be trained to follow. Each is computed from single frames.
# Optical flow is left out, because it needs pairs of frames.
TRAINABLE_CONTROLS = tuple(name for name in CONTROLS if name != "flow")


def as_name(text: object) -> str:
    """Turn a trigger word or a folder's name into a name that suits files and commands: "My clips (1)" becomes My-clips-1."""
    # A name may contain letters, digits and . _ - but must not begin with . or -
    trimmed = re.sub(r"^\W+|[^\w.-]+$", "", str(text))  # drop what a name cannot begin or end with
    return re.sub(r"[^\w.-]+", "-", trimmed) or "lora"  # replace each run of other characters by a hyphen


def _check_name(name: str) -> str:
    if name != as_name(name):
        raise ValueError(f"must begin with a letter or digit, and have only these and . _ -, such as {as_name(name)}")
    return name


Name = Annotated[str, AfterValidator(_check_name)]


class ConditioningProbabilities(Strict):
    """How often training gives the model a clip's first frame as a condition, as in image-to-video.

    `first_frame` is the probability, for each clip in each step.
    """

    first_frame: float = Field(default=0.3, ge=0, le=1)


class Reference(Strict):
    """The reference video of an in-context LoRA: the clip's reference file if it has one, or else the clip itself.

    The reference is converted to the signal `control`, such as edges, and its sides are divided by `downscale`.
    """

    control: str
    downscale: Literal[1, 2, 4] = 1

    @model_validator(mode="after")
    def _is_known(self) -> "Reference":
        if self.control not in TRAINABLE_CONTROLS:
            raise ValueError(f"control must be one of {', '.join(TRAINABLE_CONTROLS)}")
        return self


class Preservation(Strict):
    """Prior preservation: for prompts without the trigger, the LoRA is trained to leave the model's output unchanged.

    `share` is the fraction of clips that get one of `prompts`, or their own caption without the trigger. If it is
    above 0, the empty prompt of `caption_dropout` is preserved too. With `word_factors`, the trigger word gets LoRA
    factors of its own; runs of older releases have none.
    """

    share: float = Field(default=0, ge=0, lt=1)
    prompts: tuple[str, ...] = ()
    word_factors: bool = False


class Samples(Strict):
    """Sample videos, made every `every` steps, with and without the LoRA.

    Without `prompts`, `count` of the clips' captions are used.
    """

    every: PositiveInt
    prompts: tuple[str, ...] = ()
    count: int = Field(default=2, ge=0)
    pipeline: str = DEFAULT_SAMPLE_PIPELINE
    steps: PositiveInt | None = None  # of the sampler (None: as many as requests have by default)


class TuningRecipe(Strict):
    """A run on clips of the user's own."""

    name: Name
    model: str
    weights: str | None = None
    denoiser: str | None = None  # a folder with weights for it in place of the family's, such as a run with --full
    memory: PositiveFloat | None = None  # GB of each GPU that the run may use (None: what is free)
    stored_as: Literal["float32", "bfloat16", "float8"] | None = None  # the precision of weights that are not trained
    # These weights stay in RAM, and each layer's move to the GPU when it computes. With kind full: the optimizer's state stays there.
    offloaded: bool = Field(default=False, validation_alias=AliasChoices("offloaded", "fetched"))
    trained_as: Literal["float32", "bfloat16"] | None = None  # with kind full: the trained weights (None: as stored_as)
    sharded: bool = Field(default=False, validation_alias=AliasChoices("sharded", "divided"))  # each worker keeps a part of the weights
    data: str
    directory: str | None = None  # where the run was begun, and where relative paths start
    kind: Literal["lora", "control", "full"] = "lora"
    reference: Reference | None = None
    from_lora: tuple[str, ...] = ()  # files or served names of LoRAs to begin with, one for each transformer
    transformer: Literal["high", "low", "both"] = "both"  # of the two of Wan 2.2 A14B, by their noise; each takes `steps`
    trigger: str | None = None
    caption: str | None = None  # of clips that have none
    encoding: EncodingName | None = None  # of captions and tables that are not UTF-8
    # A new run trains clips that are longer than `size` in several spans, and refuses much longer ones. With "beginning", as in a
    # recipe without the field, only the first span of each clip is trained.
    long_clips: Literal["refused", "beginning"] = "beginning"
    size: VideoSize  # the largest size, length and rate that clips are trained at
    steps: PositiveInt
    batch: PositiveInt
    accumulation: PositiveInt = 1  # batches whose gradients make a step
    learning_rate: PositiveFloat
    warmup: float = Field(default=0.05, ge=0, lt=1)
    weight_decay: float = Field(default=0.01, ge=0)
    rank: PositiveInt
    layers: tuple[str, ...]
    sound: bool = False  # whether the audio of clips is trained together with their video
    caption_dropout: float = Field(default=0.1, ge=0, le=1)
    given: ConditioningProbabilities = ConditioningProbabilities()
    preservation: Preservation = Preservation()
    stress: LossEmphasis = LossEmphasis()
    noise_spread: PositiveFloat = 1.0  # deviation of the noise levels' log-odds; their mean follows from the number of tokens
    gradient_clip: PositiveFloat = 1.0
    ema_decay: float = Field(default=0.99, ge=0, lt=1)
    checkpointing: bool
    optimizer: Literal["adamw", "adamw8bit", "muon"] = "adamw"
    precision: Literal["float32", "bfloat16"]
    seed: int = 0
    threads: PositiveInt
    device: str
    save_every_seconds: PositiveFloat = 120
    samples: Samples
    report_to: tuple[TrackerName, ...] = ()

    @property
    def teaches_word(self) -> bool:
        return self.kind == "lora" and self.trigger is not None

    @property
    def offloads_weights(self) -> bool:
        return self.offloaded and self.kind != "full"

    @property
    def offloads_optimizer(self) -> bool:
        return self.offloaded and self.kind == "full"

    @model_validator(mode="after")
    def _is_consistent(self) -> "TuningRecipe":
        if (self.kind == "control") != (self.reference is not None):
            raise ValueError("reference belongs to kind control, and to no other; give both or neither")
        if self.preservation.share and not self.teaches_word:
            raise ValueError("preservation is for a LoRA with a trigger, without which prompts stay as they are; name one, or leave it out")
        if self.kind == "full" and self.from_lora:
            raise ValueError("from_lora begins a LoRA, and --full trains none; leave one of them out")
        if self.kind == "full" and self.optimizer == "muon":
            raise ValueError("optimizer muon is for the factors of a LoRA; leave it out")
        return self


def open_family(recipe: TuningRecipe) -> Family:
    """Make the family that a recipe trains. Raises CheckpointError or ConfigError when its weights cannot be used so."""
    family = make_family(recipe.model, weights=recipe.weights, precision=recipe.stored_as)
    if recipe.denoiser is None:
        return family
    folder = Path(recipe.denoiser)
    return with_weights(family, "denoiser", folder) if family.has("denoiser") else replace(family, replaced_folders={"denoiser": folder})


def experts_of(recipe: TuningRecipe, family: Family) -> list[Expert[Family]]:
    """Return the denoisers that a recipe trains, in their order."""
    return [expert for expert in hooks_of(family).experts(family) if recipe.transformer in ("both", expert.noise)]


def lora_files(recipe: TuningRecipe, family: Family, *, folder: Path) -> list[Path]:
    """Return the LoRAs that a run ends with: one for each denoiser."""
    return [folder / f"{expert.lora_name(recipe.name)}.safetensors" for expert in experts_of(recipe, family)]


def has_ended(recipe: TuningRecipe, family: Family, *, folder: Path) -> bool:
    """Return whether a run has its LoRAs, and they are those of its last step. Its checkpoints may have been deleted."""
    files = lora_files(recipe, family, folder=folder)
    steps = (saved_step(folder / expert.label) for expert in experts_of(recipe, family))
    return all(is_file(file) for file in files) and all(step in (0, recipe.steps) for step in steps)


def trained_family(recipe: TuningRecipe, family: Family) -> Family:
    """Return the family that loads the trained network. Encoders and samples do not use it: float32 would double their memory."""
    if recipe.trained_as is None:
        return family
    return replace(family, options=family.options.changed(precision=recipe.trained_as))


def write_recipe(recipe: TuningRecipe, folder: Path) -> None:
    write_settings(recipe.model_dump(mode="json"), folder)


def read_tuning_recipe(folder: Path) -> TuningRecipe:
    """Read the recipe of a run, with paths that hold in the current directory. Raises InvalidRequestError naming line, field and value."""
    recipe = read_model(folder / RECIPE_FILE, TuningRecipe)
    # The folder above `runs` serves where a project has moved with its runs, and for early runs, which noted no directory.
    starts = [Path(recipe.directory or "."), *(above.parent for above in folder.absolute().parents if above.name == "runs")]
    return recipe.model_copy(update={name: _located(path, starts) for name in PATH_FIELDS if (path := getattr(recipe, name)) is not None})


def _located(path: str, starts: Iterable[Path]) -> str:
    """Return a path as it is, unless it means something else from here. Names on the hub are found nowhere, and stay."""
    place = next((start / path for start in starts if exists(start / path)), None)
    return path if place is None or is_same_path(path, str(place)) else str(place)


def is_same_path(one: str | None, other: str | None) -> bool:
    return one is not None and other is not None and Path(one).resolve() == Path(other).resolve()


def validate_recipe(content: dict[str, Any]) -> TuningRecipe:
    """Return the recipe with these fields. Raises InvalidRequestError naming field, value and way out."""
    if errors := correct_typos(content, TuningRecipe):
        field, message = describe_validation_error(content, errors[0], TuningRecipe)
        raise InvalidRequestError(message, field=field)
    return TuningRecipe.model_validate(content)


def is_changeable(name: str) -> bool:
    return ALIASES.get(name, name) in CHANGEABLE_FIELDS


def check_same_settings(recipe: TuningRecipe, begun: TuningRecipe, user_settings: Mapping[str, Any], *, folder: Path) -> None:
    """Raise InvalidRequestError when a run was begun with another model, or with other values of these settings."""
    for name in ("model", *_wished_fields(user_settings)):
        now, then = (reduce(lambda part, field: getattr(part, field, None), name.split("."), each) for each in (recipe, begun))
        if now != then and not (name in PATH_FIELDS and is_same_path(now, then)):
            raise InvalidRequestError(
                f"{folder} was begun with {name} {_shown(then)} and not {_shown(now)}; go on with `aiprod train {folder}`, or name "
                "another --folder",
                field=name,
            )


def _wished_fields(user_settings: Mapping[str, Any]) -> Iterator[str]:
    for name, value in user_settings.items():
        if isinstance(value, Mapping):
            yield from (f"{name}.{part}" for part in value)
        else:
            yield name


def with_changes(begun: TuningRecipe, changes: Mapping[str, Any]) -> TuningRecipe:
    """Return the recipe of a run that goes on with other values of changeable fields. Raises InvalidRequestError."""
    content = begun.model_dump(exclude_defaults=True) | {ALIASES.get(name, name): change for name, change in changes.items()}
    if isinstance(changes.get("samples"), Mapping):
        content["samples"] = begun.samples.model_dump(exclude_defaults=True) | changes["samples"]
    data = str(content["data"])
    content["data"] = begun.data if is_same_path(data, begun.data) else str(Path(data).absolute())
    return validate_recipe(content)


def _shown(value: Any) -> str:
    return (", ".join(map(str, value)) or "none" if isinstance(value, tuple) else str(value))[:60]
