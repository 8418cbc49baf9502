"""Define the pipeline `native` of a model on the generic path, whose request fields come from a diffusers pipeline's signature.

The plan calls that pipeline as it is. Each such model gets a subclass of `Generic` from `derive_generic`.
"""

import json
import math
import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import cache, partial
from typing import Annotated, Any, ClassVar, Literal, cast

from pydantic import AfterValidator, Field, create_model

from aiprod_components.calls import TYPICAL_SAMPLER_STEPS, DecodeVideo
from aiprod_components.calls.decoding import WriteFrames
from aiprod_components.calls.generic import CallPipeline, EncodePipelinePrompt, MediaArgument, PipelineArguments
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.families.limits import Limits
from aiprod_components.families.signature import Parameter, Signature
from aiprod_components.media.footage import probe_footage
from aiprod_components.pipelines.features.plugin_stages import MAX_RAW_BYTES
from aiprod_components.pipelines.native import MAX_REFERENCES
from aiprod_components.pipelines.request.field_types import FootageField, ImageField, Reference
from aiprod_components.pipelines.request.mixins import AsMp4, FromImage, Prompted, WithLoras
from aiprod_components.pipelines.request.source_clip import check_clip_length, max_frames_from_clip
from aiprod_components.pipelines.request.video_request import MediaByField, check_text
from aiprod_components.plan import PlanBuilder
from aiprod_components.values import Footage, InputAudio, LatentGrid, Loss, VideoShape

MAX_INTEGER = 100_000  # for an integer parameter of unknown meaning, which may set the size of a tensor or a loop
MAX_INTEGER_IN_LIST = 1000  # for an integer in a list, such as a timestep; schedulers have 1000 timesteps
MAX_LIST_LENGTH = 200
MAX_TILES_PER_SIDE = 64
LATENT_COUNT_LISTS = ("history_sizes", "chunk_partition")  # parameters that list counts of latent frames; a list's sum is limited too
# These names already mean something else in our API. So a parameter such as `size` becomes the request field `pipeline_size`.
RESERVED_API_NAMES = (
    *("model", "size", "seconds", "duration", "resolution", "aspect_ratio", "quality", "style", "strict"),
    *("user", "metadata", "priority", "stream", "plugins", "scheduler", "sampler", "guider"),
)
RENAMED_FIELD_PREFIX = "pipeline_"
SCHEDULE_PARAMETERS = ("timesteps", "sigmas")  # the parameters that replace `num_inference_steps`
TYPES = {"bool": bool, "int": int, "float": float, "str": str}


class Generic(AsMp4, WithLoras, FromImage, Prompted, frozen=True):
    """A video as the model's own diffusers pipeline makes it."""

    has_stage_2: ClassVar[bool] = False
    _signature: ClassVar[Signature]

    pipeline: Literal["native"] = "native"
    last_frame: ImageField | None = None
    reference_images: tuple[ImageField, ...] = Field(default=(), max_length=MAX_REFERENCES["reference_images"])
    reference_video: Reference | None = None
    reference_videos: tuple[FootageField, ...] = Field(default=(), max_length=MAX_REFERENCES["reference_videos"])
    mask_video: FootageField | None = None

    @classmethod
    def derived_defaults(cls, given: Mapping[str, Any], family: Family) -> dict[str, Any]:
        """Return the signature's defaults, which replace the family's for fields of the same name."""
        return {field_of(each): _default_of(each) for each in cls._signature.settings if not each.is_required}

    @property
    def _settings(self) -> dict[str, Any]:
        """The values that differ from their defaults, by parameter."""
        values = ((each, getattr(self, field_of(each))) for each in self._signature.settings)
        return {each.name: value for each, value in values if value is not None and value != _default_of(each)}

    def _value_of(self, name: str) -> Any:
        """Return what the pipeline gets for a parameter, or None if it has no such parameter."""
        return self._settings.get(name, next((each.default for each in self._signature.settings if each.name == name), None))

    def _texts(self) -> list[tuple[str, str]]:
        """Return each text that the request sets besides its prompt, after its parameter."""
        items = ((name, item) for name, value in self._settings.items() for item in (value if isinstance(value, tuple) else [value]))
        return [(name, item) for name, item in items if isinstance(item, str)]

    @property
    def prompts(self) -> tuple[str, ...]:
        """All texts that may steer the model, so that moderation sees them."""
        return self.prompt, *(text for name, text in self._texts() if "negative" not in name)

    def client_texts(self, family: Family) -> list[tuple[str, str]]:
        return [("prompt", self.prompt), *((name, text) for name, text in self._texts() if "prompt" in name)]

    def _clips(self) -> dict[str, Footage]:
        """Return the videos by their paths in the request."""
        single = {"reference_video": self.reference_video and self.reference_video.footage, "mask_video": self.mask_video}
        listed = {f"reference_videos.{index}": clip for index, clip in enumerate(self.reference_videos)}
        return {field: clip for field, clip in single.items() if clip is not None} | listed

    def _clips_that_set_length(self) -> dict[str, Footage]:
        """Return the videos that are cut to `num_frames`. A pipeline that takes a number of frames gets its videos whole."""
        return self._clips() if self._signature.length is None else {}

    def cropped_uploads(self) -> MediaByField:
        clips = {field: clip for field, clip in self._clips().items() if not field.startswith("reference_videos")}
        return {**clips, **super().cropped_uploads(), **({} if self.last_frame is None else {"last_frame": self.last_frame})}

    def trimmed_uploads(self) -> dict[str, Footage | InputAudio]:
        return {**self._clips_that_set_length()}

    def frame_count_limits(self, family: Family) -> tuple[int, float]:
        clips = self._clips_that_set_length().values()
        return 1, min((max_frames_from_clip(clip, frame_rate=self.frame_rate, grid=family.grid) for clip in clips), default=math.inf)

    def _shape_of(self, field: str, clip: Footage) -> VideoShape:
        """Return the shape at which a video is read. One in a list keeps its size, since it may show a detail, such as a face."""
        own = probe_footage(clip)
        shape = replace(self.video, height=own.height, width=own.width) if field.startswith("reference_videos") else self.video
        return shape if self._signature.length is None else replace(shape, num_frames=max(own.frames_at(self.frame_rate) - 1, 1))

    def check(self, family: Family) -> None:
        super().check(family)
        for name, text in self._texts():
            check_text(text, family=family, field=name)
        if (rate := self._signature.rate) is not None and rate.kind == "int" and self.frame_rate % 1:
            problem = f"frame_rate must be a whole number for {family.name}, got {self.frame_rate:g}"
            raise InvalidRequestError(problem, field="frame_rate", hint=f"nearest is {round(self.frame_rate)}")
        if self.reference_video is not None and self.reference_video.strength != 1:
            raise InvalidRequestError(f"reference_strength: {family.unsupported_fields['reference_strength']}", field="reference_strength")
        listed = self._signature.filled_by("reference_videos")
        if not sum(each.is_required for each in listed) <= len(self.reference_videos) <= len(listed):
            names = ", then ".join(each.name if each.is_required else f"optionally {each.name}" for each in listed)
            raise InvalidRequestError(f"reference_videos must be {names}, got {len(self.reference_videos)}", field="reference_videos")
        for field, clip in self._clips_that_set_length().items():
            check_clip_length(clip, num_frames=self.num_frames, frame_rate=self.frame_rate, grid=family.grid, field=field)
        for field, shape in {"num_frames": self.video, **{at: self._shape_of(at, clip) for at, clip in self._clips().items()}}.items():
            if 3 * shape.pixels > MAX_RAW_BYTES:
                problem = f"{field}: {shape.describe()} take {3 * shape.pixels / 1e9:.1f} GB, and the limit is {MAX_RAW_BYTES / 1e9:g} GB"
                raise InvalidRequestError(problem, field=field.partition(".")[0], hint="make the video shorter or smaller")

    @property
    def _guidance(self) -> tuple[str, float] | None:
        """The parameter that turns classifier-free guidance on above 1, with its value. None: it is not known."""
        values = ((name, self._value_of(name)) for name in ("true_cfg_scale", "guidance_scale"))
        return next(((name, value) for name, value in values if isinstance(value, int | float)), None)

    def ineffective_fields(self, family: Family) -> dict[str, str]:
        settings = self._settings
        fields: dict[str, str] = {}
        if (guidance := self._guidance) is not None and guidance[1] <= 1:
            fields |= {name: f"{guidance[0]} is {guidance[1]:g}" for name, text in self._texts() if "negative" in name and text}
        if "num_inference_steps" in settings and (schedule := next((name for name in SCHEDULE_PARAMETERS if name in settings), None)):
            fields["num_inference_steps"] = f"{schedule} are the steps"
        return fields

    def warnings_for(self, family: Family) -> list[str]:
        warnings = super().warnings_for(family)
        if self.prompt and "prompt" not in self._signature.common:
            warnings.append(Loss(f"prompt: {family.name} reads no prompt; leave it out", field="prompt"))
        with_audio = (field for field, clip in self._clips().items() if probe_footage(clip).sound_tracks)
        return [*warnings, *(f"{field}: its audio is not used, and the video is silent" for field in with_audio)]

    def _media(self) -> Iterator[MediaArgument]:
        images = {"image": self.image and self.image.picture, "last_frame": self.last_frame, "reference_images": self.reference_images}
        for field, source in images.items():
            if source:
                yield MediaArgument(self._signature.filled_by(field)[0].name, source, replace(self.video, num_frames=1))
        for path, clip in self._clips().items():
            field, _, index = path.partition(".")
            yield MediaArgument(self._signature.filled_by(field)[int(index or 0)].name, clip, self._shape_of(path, clip))

    def _shape_arguments(self) -> dict[str, float]:
        signature = self._signature
        arguments: dict[str, float] = {side: getattr(self, side) for side in ("height", "width") if side in signature.common}
        if signature.length is not None:
            arguments[signature.length.name] = self.num_frames
        if signature.rate is not None:
            arguments[signature.rate.name] = int(self.frame_rate) if signature.rate.kind == "int" else self.frame_rate
        return arguments

    def _estimate_passes(self) -> int:
        schedule = next((self._settings[name] for name in SCHEDULE_PARAMETERS if name in self._settings), ())
        steps = self._value_of("num_inference_steps") or TYPICAL_SAMPLER_STEPS
        count = len(schedule) or (sum(steps) if isinstance(steps, tuple) else steps)
        return count * (1 if self._guidance is not None and self._guidance[1] <= 1 else 2)

    def record(self, steps: PlanBuilder, family: Family) -> None:
        (text,) = self.texts(steps, family)
        arguments = PipelineArguments(text, json.dumps(self._settings | self._shape_arguments(), sort_keys=True), tuple(self._media()))
        encoded = steps.add("prompt", EncodePipelinePrompt(arguments)) if family.networks_of("text_encoder") else None
        decodes = not family.networks_of("vae_decoder")
        call = CallPipeline(arguments, self.video, self.seed, self._estimate_passes(), decodes, encoded, self.loras_of("denoiser", family))
        steps.add("video", (WriteFrames if decodes else DecodeVideo)((steps.add("draft", call),), self.video))


def field_of(parameter: Parameter) -> str:
    """Return the name of a parameter's request field."""
    name = parameter.name
    is_taken = name in RESERVED_API_NAMES or name in Generic.model_fields or hasattr(Generic, name)
    return RENAMED_FIELD_PREFIX + name if is_taken else name


def _default_of(parameter: Parameter) -> Any:
    return None if parameter.is_inherited else parameter.default


def _max_number(parameter: Parameter, limits: Limits, max_latent_frames: int) -> int:
    """Return the largest whole number that a parameter takes, judged by its name. Its default is always allowed."""
    by_name = {
        r"latent_(\w+_)?(frame|window)": max_latent_frames,
        r"frame": limits.max_frames,
        r"(^|_)steps?$": limits.max_steps,
        r"_tiles$": MAX_TILES_PER_SIDE,
        r"(original|target)_size|coords": limits.max_side,
    }
    otherwise = MAX_INTEGER_IN_LIST if parameter.is_list else MAX_INTEGER
    maximum = next((limit for pattern, limit in by_name.items() if re.search(pattern, parameter.name)), otherwise)
    defaults = parameter.default if isinstance(parameter.default, tuple) else (parameter.default,)
    return max([maximum, *(abs(each) for each in defaults if isinstance(each, int))])


def _check_total(lengths: tuple[int, ...], *, maximum: int) -> tuple[int, ...]:
    if sum(lengths) > maximum:
        raise ValueError(f"must add up to at most {maximum} latent frames")
    return lengths


def _bounds_of(parameter: Parameter, limits: Limits, max_latent_frames: int) -> dict[str, Any]:
    """Return the range of a parameter's values, judged by its type and name."""
    if parameter.kind == "float":
        return {"allow_inf_nan": False}
    if parameter.kind != "int" or parameter.choices:
        return {}
    if "inference_steps" in parameter.name:
        return {"ge": 1, "le": limits.max_steps}
    if parameter.name in LATENT_COUNT_LISTS:
        return {"ge": 0, "le": max_latent_frames}
    maximum = _max_number(parameter, limits, max_latent_frames)
    return {"ge": -maximum, "le": maximum}


def _as_field(parameter: Parameter, limits: Limits, max_latent_frames: int) -> tuple[Any, Any]:
    """Return the type and the pydantic field of a parameter."""
    item = cast(Any, Literal)[parameter.choices] if parameter.choices else TYPES[parameter.kind]
    kind: Any = Annotated[item, Field(**_bounds_of(parameter, limits, max_latent_frames))]
    if parameter.is_list:
        kind = Annotated[tuple[kind, ...], Field(max_length=MAX_LIST_LENGTH)]
        if parameter.name in LATENT_COUNT_LISTS and parameter.kind == "int":
            kind = Annotated[kind, AfterValidator(partial(_check_total, maximum=max_latent_frames))]
    description = parameter.description or f"The pipeline's argument `{parameter.name}`."
    if parameter.is_required:
        return kind, Field(description=description)
    default = _default_of(parameter)
    return kind | None if default is None else kind, Field(default, description=description)


@cache
def derive_generic(signature: Signature, limits: Limits, grid: LatentGrid) -> type[Generic]:
    """Return the request class for a pipeline with this signature."""
    fields: dict[str, Any] = {field_of(each): _as_field(each, limits, limits.max_frames // grid.time) for each in signature.settings}
    if "prompt" not in signature.common:
        fields["prompt"] = str, Field("", description="This model reads no prompt.")
    doc = f"A video as {signature.title} makes it."
    derived = create_model("Generic", __base__=Generic, __doc__=doc, **fields)
    cast(Any, derived)._signature = signature
    return derived
