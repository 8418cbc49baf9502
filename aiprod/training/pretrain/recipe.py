"""Define the recipe of a pretraining run: its settings, which are saved as recipe.yaml and read when it resumes.

A "part" is one network or training phase of the new model; `parts.py` lists them.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, Literal, Self

from pydantic import Field, PositiveFloat, PositiveInt, model_validator

from aiprod.training.engine.devices import machine_defaults
from aiprod.training.engine.trackers import TrackerName
from aiprod.training.objectives.backbones import NoiseLevels
from aiprod.training.pretrain.design import RECOMMENDED, Design, Dimensions
from aiprod.training.pretrain.parts import CAMERA_PARTS, PARTS, REQUIRED
from aiprod.training.pretrain.sizes import SIZES, Crop, Size, SizeName
from aiprod.training.pretrain.times import parse_duration
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.model_file import Sigmas, VideoSize
from aiprod_components.files.written_values import EncodingName, Strict, correct_typos, describe_validation_error
from aiprod_components.hub.catalogue import DEFAULT_PARTS, or_default
from aiprod_components.values import VideoShape

SIDE_MULTIPLE = 32  # width and height are multiples of this: stage 1 has half resolution, and a latent covers 16 pixels
MIN_SIDE = 64
# A long video is made in chunks. A chunk repeats nine frames of the previous chunk, so it must have more than nine.
# A chunk of the minimum length adds eight new frames.
MIN_FRAMES = 17
CAPTION_NOISE = 0.5
RATE_HOLD = 0.6
RESTORER_CROP = Crop(num_frames=9, side=48)  # a restorer alone sees few pixels, and learns most from many small steps
OPTIONAL_PARTS = tuple(name for name in PARTS if name not in REQUIRED)
# Stage 2 starts at the noise level `refinement_sigmas[0]`, a field of the recipe below. In training, the refiner starts
# at a random level between these multiples of that level.
FIRST_SIGMA_FACTORS = (0.75, 1.25)
# The depth and pose control LoRAs train on videos that a separate model, an estimator, computes from the clips.
# This maps each of them to the recipe's field that names its estimator. The server has an argument of the same name.
ESTIMATORS = {"depth": "depth_estimator", "pose": "pose_estimator"}
PATH_FIELDS = ("data", "output", "weights", "held_out", "i3d", "alexnet")  # the recipe's fields that hold paths
# What each size meant up to format 6, whose recipes lack these fields.
FORMAT_6_FIELDS: Mapping[str, dict[str, Any]] = {
    name: {
        "dimensions": dict(zip(Dimensions.model_fields, dimensions, strict=True)),
        "noise_levels": dict(zip(NoiseLevels.model_fields, levels, strict=True)),
        "full_fraction": full_fraction,
        "trajectories": trajectories,
    }
    for name, dimensions, levels, full_fraction, trajectories in (
        ("tiny", (192, 4, 4, 1), (0.8, 1.5, 0.08), 0.4, 96),
        ("small", (384, 6, 10, 6), (1.5, 1.5, 0.05), 0.15, 2000),
        ("specified", (768, 12, 30, 18), (2.05, 1.5, 0.05), 0.15, 2000),
    )
}


class PartSettings(Strict):
    """How a part is trained. A step has `batch` clips, of which `at_once` are computed together (None: all)."""

    steps: PositiveInt
    batch: PositiveInt
    learning_rate: PositiveFloat
    at_once: PositiveInt | None = None

    @property
    def micro_batch(self) -> int:
        """The micro-batch size: the largest divisor of `batch` that is at most `at_once`."""
        return max(rows for rows in range(1, min(self.at_once or self.batch, self.batch) + 1) if self.batch % rows == 0)


class ModelRecipe(Strict):
    """The settings of a run that trains a new model.

    Each of the denoiser's phases focuses on a subset of the clips. `phase_share` is the fraction of a phase's batches
    that come from its subset. The other batches come from all clips, so that the denoiser does not forget the rest.
    """

    new_model: SizeName
    data: str
    output: str
    weights: str | None = None  # a finished model from which all parts start (None: untrained networks)
    held_out: str | None = None  # clips for validation only (None: some of `data` are held out)
    caption: str | None = None  # used for clips that have no caption
    encoding: EncodingName | None = None  # of captions and tables that are not UTF-8
    text_encoder: str = DEFAULT_PARTS["pretrained"]
    depth_estimator: str = DEFAULT_PARTS["depth_estimator"]
    pose_estimator: str = DEFAULT_PARTS["pose_estimator"]
    size: VideoSize
    patch: Literal[1, 2] = 2  # neighbouring latents of a row that the backbones merge into one token
    design: Design = Design()
    dimensions: Dimensions
    noise_levels: NoiseLevels  # of the denoiser in training
    full_fraction: float = Field(ge=0, le=1)  # of the denoiser's batches, that have the full resolution
    trajectories: PositiveInt  # max videos that the denoiser samples, from which `distilled` learns
    caption_noise: float = Field(default=0, ge=0, allow_inf_nan=False)  # the strength of `CaptionNoise`; new runs set CAPTION_NOISE
    rate_hold: float = Field(default=0, ge=0, lt=1)  # the fraction of each phase at its full learning rate; new runs set RATE_HOLD
    refinement_sigmas: Sigmas | None = None  # the noise levels of stage 2 (None: those of the size's `model`)
    choose_stage_2: bool = False  # serve the schedule that is best on held-out clips; new runs set it, stored recipes lack it
    sound: bool = True
    phase_share: float = Field(default=0.5, ge=0, le=1)
    # Max spans per clip (None: all); new runs set None, so 16 applies only to stored recipes without this field.
    max_spans: PositiveInt | None = 16
    seed: int = 0
    parts: dict[str, PartSettings]
    device: str
    threads: PositiveInt
    precision: Literal["float32", "bfloat16"]
    checkpointing: bool = False
    offloaded: bool = False
    memory: PositiveFloat | None = None  # GB of the GPU that the run may use (None: what is free)
    card: str | None = Field(default=None, coerce_numbers_to_str=True)  # the GPU that the run is planned for (None: the device)
    # A time budget such as "6 weeks", from which size and steps are chosen.
    time: str | None = Field(default=None, coerce_numbers_to_str=True)
    # The hours of footage to plan for (None: those of the actual clips).
    hours: float | None = Field(default=None, gt=0, allow_inf_nan=False)
    save_every_seconds: PositiveFloat = 180
    report_to: tuple[TrackerName, ...] = ()
    prompts: tuple[str, ...] = ()  # prompts of the model card's sample videos
    i3d: str | None = None  # file with I3D's weights, for FVD
    alexnet: str | None = None  # file with AlexNet's weights, for LPIPS

    @model_validator(mode="before")
    @classmethod
    def _with_fields_of_its_time(cls, content: Any) -> Any:
        """Add what a recipe of format 6 or earlier does not state."""
        name = content.get("new_model") if isinstance(content, dict) else None
        return FORMAT_6_FIELDS[name] | content if isinstance(name, str) and name in FORMAT_6_FIELDS else content

    @model_validator(mode="after")
    def _fits_the_latents(self) -> Self:
        for name, side in (("width", self.size.width), ("height", self.size.height)):
            if side % SIDE_MULTIPLE or side < MIN_SIDE:
                nearest = max(round(side / SIDE_MULTIPLE) * SIDE_MULTIPLE, MIN_SIDE)
                raise ValueError(f"size.{name} must be a multiple of {SIDE_MULTIPLE} from {MIN_SIDE} on, got {side}; nearest is {nearest}")
        frames = self.size.num_frames
        if (frames - 1) % 4 or frames < MIN_FRAMES:
            nearest = max(round((frames - 1) / 4) * 4 + 1, MIN_FRAMES)
            raise ValueError(f"size.num_frames must be 1 + a multiple of 4 from {MIN_FRAMES} on, got {frames}; nearest is {nearest}")
        if self.parts.keys() - OPTIONAL_PARTS != set(REQUIRED):
            raise ValueError(f"parts must have {', '.join(REQUIRED)}, and may have {', '.join(OPTIONAL_PARTS)}")
        return self

    @model_validator(mode="after")
    def _has_a_unit(self) -> Self:
        if self.time is not None:
            parse_duration(self.time)
        return self

    @property
    def preset(self) -> Size:
        """The networks' configs and training defaults of the size `new_model`, adapted to this run's settings."""
        return _adapted_preset(self)

    @property
    def vae_crop(self) -> Crop:
        """The crops of the VAE's steps."""
        return self.preset.vae_crop if self.design.vae_networks else RESTORER_CROP

    @property
    def estimators(self) -> dict[str, str]:
        """The model that makes the references of a part, for those of this run that need one."""
        return {part: or_default(getattr(self, field), part=field) for part, field in ESTIMATORS.items() if part in self.parts}

    @property
    def video(self) -> VideoShape:
        return VideoShape(**self.size.model_dump())

    @property
    def trained_parts(self) -> list[str]:
        return [name for name, part in PARTS.items() if name in self.parts and (self.sound or not part.is_audio)]

    def adapts_to(self, part: str) -> tuple[str, ...]:
        """Return the parts whose further training makes this part adapt."""
        has_copy_of_vae = part == "upsampler" and self.design.restorer
        return ("vae",) if has_copy_of_vae else PARTS[part].adapts_to


def _adapted_preset(recipe: ModelRecipe) -> Size:
    size = SIZES[recipe.new_model]
    design = recipe.design
    is_other_network = {"vae": design.vae_networks, "upsampler": not design.restorer}
    is_other_network |= dict.fromkeys(CAMERA_PARTS, not design.image_layers)
    size = size.without_tuning([part for part, is_other in is_other_network.items() if is_other])
    if recipe.weights is not None:
        size = size.for_trained_weights()
    sigmas = recipe.refinement_sigmas
    if sigmas is not None:
        lowest, highest = (min(factor * sigmas[0], 1.0) for factor in FIRST_SIGMA_FACTORS)
        size = replace(size, drafts=size.drafts.model_copy(update={"lowest": lowest, "highest": highest}))
    # Each of the audio's blocks runs beside one of the video's.
    sound = replace(
        size.sound_stream.sound, attention_blocks=min(size.sound_stream.sound.attention_blocks, recipe.dimensions.attention_blocks)
    )
    return replace(
        size,
        model=size.model.model_copy(update={"video": recipe.size, "refinement_sigmas": sigmas or size.model.refinement_sigmas}),
        vae=design.vae(size.vae),
        upsampler=design.upsampler(size.upsampler, size.vae),
        backbone=design.video_backbone(replace(size.backbone, patch=recipe.patch, **recipe.dimensions.model_dump())),
        sound_stream=replace(size.sound_stream, sound=design.backbone(sound), video_width=recipe.dimensions.width),
        sigmas=recipe.noise_levels,
        full_fraction=recipe.full_fraction,
        trajectories=recipe.trajectories,
    )


def default_fields(name: object, user_settings: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields that a size and this machine suggest. Raises InvalidRequestError for an unknown size or device."""
    size = next((size for known, size in SIZES.items() if known == name), None)
    if size is None:
        raise InvalidRequestError(f"--new-model must be one of {', '.join(SIZES)}, got {name!r}", field="new_model")
    return {
        "size": size.model.video.model_dump(),
        "patch": size.backbone.patch,
        "design": RECOMMENDED.model_dump() | {"vae_networks": size.vae.networks},
        "dimensions": Dimensions.of(size.backbone).model_dump(),
        "noise_levels": size.sigmas.model_dump(),
        "full_fraction": size.full_fraction,
        "trajectories": size.trajectories,
        "caption_noise": CAPTION_NOISE,
        "rate_hold": RATE_HOLD,
        "refinement_sigmas": list(size.refinement_sigmas),
        "max_spans": None,
        "parts": default_parts(size),
        **machine_defaults(user_settings),
    }


def default_parts(size: Size) -> dict[str, Any]:
    """Return the settings that a size suggests for each required part."""
    return {name: _default_settings(name, size) for name in REQUIRED}


def _default_settings(name: str, size: Size) -> dict[str, Any]:
    return {"steps": size.steps[name], "batch": size.batches.get(name, PARTS[name].batch), "learning_rate": size.rate_of(name)}


def apply_user_settings(fields: Mapping[str, Any], user_settings: Mapping[str, Any], *, chosen: Collection[str]) -> ModelRecipe:
    """Return the recipe of these fields, changed by a command's settings. Raises InvalidRequestError naming field, value and way out.

    A setting may name a part, as in `vae.steps`. The setting `steps` is for each `chosen` part; none stands for all that the run has.
    An optional part joins the run when it is chosen or wished.
    """
    size = next((size for known, size in SIZES.items() if known == user_settings.get("new_model", fields.get("new_model"))), None)
    # The defaults of optional parts follow the design and `weights`, which only a valid recipe tells.
    first = _apply(fields, user_settings, chosen=chosen, size=size)
    return _apply(fields, user_settings, chosen=chosen, size=first.preset)


def _apply(fields: Mapping[str, Any], user_settings: Mapping[str, Any], *, chosen: Collection[str], size: Size | None) -> ModelRecipe:
    user_settings = expand_camera_settings(user_settings)
    changes = {name: wish for name, wish in user_settings.items() if name != "steps" and not _is_part(name, wish)}
    changes |= {name: str(Path(changes[name]).absolute()) for name in PATH_FIELDS if isinstance(changes.get(name), str)}
    folders = (name for name in ESTIMATORS.values() if isinstance(changes.get(name), str) and Path(changes[name]).is_dir())
    content = _merged(fields, changes | {name: str(Path(changes[name]).absolute()) for name in folders})
    content = _with_optional(content, {*chosen, *user_settings}, size)
    if "steps" in user_settings:
        content = _merged(content, {"parts": {name: {"steps": user_settings["steps"]} for name in chosen or _parts_in(content)}})
    content = _merged(content, {"parts": {name: wish for name, wish in user_settings.items() if _is_part(name, wish)}})
    if errors := correct_typos(content, ModelRecipe):
        field, message = describe_validation_error(content, errors[0], ModelRecipe)
        if not errors[0]["loc"] and (refusal := errors[0].get("ctx", {}).get("error")):  # of the whole recipe, which is no file
            raise InvalidRequestError(str(refusal), field=field)
        option = field.removeprefix("parts.")  # users name a part without this
        raise InvalidRequestError(message.replace(field, option, 1), field=option)
    return ModelRecipe.model_validate(content)


def expand_camera_settings(user_settings: Mapping[str, Any]) -> dict[str, Any]:
    """Turn a setting such as `cameras.steps` into one for each camera's part. Their own settings win."""
    others = {name: wish for name, wish in user_settings.items() if name != "cameras"}
    return _merged(dict.fromkeys(CAMERA_PARTS, user_settings["cameras"]), others) if "cameras" in user_settings else others


def _with_optional(content: dict[str, Any], named: Collection[str], size: Size | None) -> dict[str, Any]:
    """Give the optional parts that are named, or partly set, the defaults for what they lack."""
    own = _parts_in(content)
    if size is None or not own:  # validation says what is wrong
        return content
    defaults = {name: _default_settings(name, size) for name in OPTIONAL_PARTS if name in named or name in own}
    return content | {"parts": _merged(own, _merged(defaults, own))}


def _parts_in(content: Mapping[str, Any]) -> Mapping[str, Any]:
    return parts if isinstance(parts := content.get("parts"), Mapping) else {}


def _is_part(name: str, wish: object) -> bool:
    """Return whether a wish is about a part. `sound=false` is the recipe's field, and `sound.steps` the part's."""
    return name in PARTS and (name != "sound" or isinstance(wish, Mapping))


def _merged(fields: Mapping[str, Any], changes: Mapping[str, Any]) -> dict[str, Any]:
    merged = dict(fields)
    for name, change in changes.items():
        own = merged.get(name)
        merged[name] = _merged(own, change) if isinstance(own, Mapping) and isinstance(change, Mapping) else change
    return merged
