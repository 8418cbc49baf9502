"""Define `VideoRequest`, the base class of all pipelines: the common request fields, and how a request becomes a plan.

Pipelines inherit further fields from `mixins.py`.
"""

import math
import random
from abc import abstractmethod
from collections.abc import Collection, Mapping, Sequence
from typing import Any, ClassVar, Self

from pydantic import BaseModel, ConfigDict, Field, TypeAdapter, ValidationError

from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import REFINING_STAGES, UNCHAINED, Family, listing_loras_once
from aiprod_components.pipelines.request.field_types import FrameRate, Prompt
from aiprod_components.pipelines.request.nearest_sizes import OPENAI_SIZES, Size, Sizes, nearest
from aiprod_components.plan import Plan, PlanBuilder
from aiprod_components.values import Footage, InputAudio, InputImage, VideoShape

MAX_SEED = 2**63 - 1

# The way out for a request that needs a video in several chunks, from a model that cannot continue one.
CHAINING_HINT = (
    "for longer videos name a model that continues from its last frame, such as Wan 2.2 5B, Wan's I2V or VACE, MiniMax-H3 or LTX-2"
)

MediaByField = dict[str, InputImage | Footage]  # uploads by the name of their request field


class VideoRequest(BaseModel, frozen=True):
    """A request for a video. Each pipeline is a subclass with its own name and fields. Its method `record` builds the plan.

    Defaults, including the seed, are filled in when a request is created, so that the request gives the same plan again
    after a crash.
    """

    model_config = ConfigDict(extra="forbid", hide_input_in_errors=True)  # a logged error must not quote the prompt
    needs_audio: ClassVar[bool] = False  # whether the pipeline needs a family that generates audio
    has_frames: ClassVar[bool] = True  # whether the result is a video or an image; False for an audio file
    has_stage_2: ClassVar[bool] = True  # whether stage 1's result is upsampled and refined

    pipeline: str
    prompt: Prompt = Field(description="What the video shows, in any language.")
    num_frames: int = Field(description="Number of frames: 1 + a multiple of the model's temporal compression. 1 makes a still.")
    frame_rate: FrameRate = Field(description="Frames per second.")
    seed: int = Field(
        default_factory=lambda: random.getrandbits(32),
        ge=0,
        le=MAX_SEED,
        description="Random seed. The same seed and settings give the same frames, apart from rounding differences.",
    )

    @property
    @abstractmethod
    def video(self) -> VideoShape:
        """The size, length and frame rate of the video that the model generates."""

    @property
    def finished_video(self) -> VideoShape:
        """The shape of the file that a client gets. It may differ from `video`, for example by a doubled frame rate."""
        return self.video

    @property
    def prompts(self) -> tuple[str, ...]:
        """All prompts of the request. A long video is made in chunks, and a subclass may add prompts for the later chunks."""
        return (self.prompt,)

    @property
    def space_multiple(self) -> int:
        """The number of latents that height and width must be a multiple of."""
        return 1

    @abstractmethod
    def record(self, steps: PlanBuilder, family: Family) -> None:
        """Add the pipeline's calls to `steps`. The last one yields the video."""

    @classmethod
    def derived_defaults(cls, given: Mapping[str, Any], family: Family) -> dict[str, Any]:
        """Defaults that follow from the given fields. They replace the family's."""
        return {}

    @classmethod
    def unsupported_fields(cls, family: Family) -> Mapping[str, str]:
        """Return the fields that a family refuses in this pipeline, each with advice."""
        return family.unsupported_fields

    @classmethod
    def required_fields(cls, family: Family) -> frozenset[str]:
        """Return the optional fields of this pipeline that a family cannot do without."""
        return family.required_fields.intersection(cls.model_fields)

    def drop_unused_defaults(self, given: Collection[str]) -> Self:
        """Return the request without those of the family's defaults that have no effect with the fields that the
        client has `given`.

        `check` would otherwise refuse such a default.
        """
        return self

    @classmethod
    def family_error(cls, family: Family) -> InvalidRequestError | None:
        """Return the error that says why a family does not have this pipeline, or None."""
        if cls.model_fields["pipeline"].default not in family.architecture.pipelines:
            return cls._pipeline_error(f"is not for {family.name}", hint="leave pipeline out, or name another model")
        if cls.needs_audio and not family.makes_audio:
            return cls._pipeline_error(f"is for families with audio, and {family.name} has none", hint="name another model")
        if cls.has_stage_2 and (missing := family.missing_for(REFINING_STAGES)):
            return cls._pipeline_error(f"needs {missing}", hint="ti2vid_one_stage works without")
        return None

    @classmethod
    def _pipeline_error(cls, reason: str, *, hint: str) -> InvalidRequestError:
        return InvalidRequestError(f"pipeline {cls.model_fields['pipeline'].default} {reason}", field="pipeline", hint=hint)

    @classmethod
    def check_family(cls, family: Family) -> None:
        """Raises InvalidRequestError for a family that does not have this pipeline."""
        if (error := cls.family_error(family)) is not None:
            raise error

    @listing_loras_once()
    def plan(self, family: Family) -> Plan:
        """Plan the request as calls to stages. Runs nothing. Raises InvalidRequestError when the family cannot make it."""
        self.check_family(family)
        self.check_shape(family)
        self.check(family)
        steps = PlanBuilder(family=family.name, pipeline=self.pipeline, grid=family.grid)
        self.record(steps, family)
        return steps.build()

    def plan_without_plugin_stages(self, family: Family) -> Plan:
        """Plan the request as a part of another request, whose own result is what the stages of plugins change."""
        return self.plan(family)

    def lengths(self, family: Family) -> range:
        """The numbers of frames that a video of this frame rate can have."""
        minimum = family.limits.min_frames
        maximum = min(family.limits.max_frames, int(family.limits.max_seconds * self.frame_rate + 1e-6))
        return range(minimum, max(maximum, minimum) + 1, family.grid.time)

    def longer_hint(self, family: Family) -> str | None:
        """Return how to get a video that is longer than `lengths` allows, if another model or request would make one."""
        is_one_chunk = self.has_frames and family.chaining == UNCHAINED and family.limits.max_frames > 1
        return CHAINING_HINT if is_one_chunk else None

    def sides(self, family: Family) -> range:
        """The heights and widths that this pipeline can make."""
        multiple = self.space_multiple * family.grid.space
        return range(-(-family.limits.min_side // multiple) * multiple, family.limits.max_side + 1, multiple)

    def sizes(self, family: Family) -> Sizes:
        """Return the sizes that this pipeline can make with a model."""
        if family.has_one_size:
            own = family.video
            return Sizes([own.width], [own.height], own.width * own.height)
        sides = self.sides(family)
        largest = family.largest_size or (sides[-1], sides[-1])
        widths, heights = ([side for side in sides if side <= maximum] for maximum in largest)
        return Sizes(widths, heights, family.limits.max_pixels)

    def cropped_uploads(self) -> MediaByField:
        """Return the uploads that are cropped to the video's frame. The first one sets the default aspect ratio."""
        return {}

    def size_for_media(self, family: Family) -> Size | None:
        """Return a size with the shape of the media and the request's area. None: keep the size."""
        medium = next(iter(self.cropped_uploads().values()), None)
        if medium is None or medium.aspect is None:
            return None
        usual = self.video
        if math.isclose(medium.aspect, usual.width / usual.height, rel_tol=0.01):
            return None
        return self.sizes(family).shaped(medium.aspect, area=usual.width * usual.height)

    def trimmed_uploads(self) -> dict[str, Footage | InputAudio]:
        """Return the media that are read only as far as the video lasts."""
        return {}

    def frame_count_limits(self, family: Family) -> tuple[int, float]:
        """Return the min and max number of frames that fit the request's keyframes, reference or audio."""
        return 1, math.inf

    def fitted(self, family: Family, *, frames: float | None = None) -> Self:
        """Return the request with the nearest length and size that the family can make.

        What is beyond its limits stays as it is, except for OpenAI's sizes.
        `frames` is the exact length where `num_frames` is rounded.
        """
        lengths = self.lengths(family)
        fewest, maximum = self.frame_count_limits(family)
        fields: dict[str, int] = {}
        if 0 < self.num_frames < lengths.stop and self.num_frames not in lengths:
            fields["num_frames"] = nearest(
                self.num_frames if frames is None else frames, [length for length in lengths if fewest <= length <= maximum] or lengths
            )
        if self.has_frames:
            fields["width"], fields["height"] = self._fitted_size(family)
        return self.model_copy(update=fields)

    def _fitted_size(self, family: Family) -> Size:
        requested = (self.video.width, self.video.height)
        if requested in OPENAI_SIZES and not self.sizes(family).covers(*requested):
            return self.sizes(family).nearest(*requested)
        sides = self.sides(family)
        if not family.limits.allows_size(self.video) or all(side in sides for side in requested):
            return requested
        width, height = (nearest(side, sides) for side in requested)
        if width * height > family.limits.max_pixels:
            return self.sizes(family).nearest(*requested)
        return width, height

    def check_shape(self, family: Family) -> None:
        """Raises InvalidRequestError, naming the nearest possible value, for a length or a size that the family cannot make."""
        size, own = (f"{each.width}x{each.height}" for each in (self.video, family.video))
        if family.has_one_size and size != own:
            raise InvalidRequestError(f"{family.name} makes {own} only, got {size}; leave the size out", field="width")
        if family.has_one_rate and self.frame_rate != family.video.frame_rate:
            message = f"{family.name} makes {family.video.frame_rate:g} frames per second only, got {self.frame_rate:g}; leave the rate out"
            raise InvalidRequestError(message, field="frame_rate")
        width, height = family.largest_size or (self.video.width, self.video.height)
        if self.video.width > width or self.video.height > height:
            field = "width" if self.video.width > width else "height"
            raise InvalidRequestError(f"{family.name} has positions up to {width}x{height}, got {size}; ask for a size within", field=field)
        try:
            family.limits.check(self.video)
        except InvalidRequestError as error:
            if error.field == "num_frames":
                way_out = f"nearest is {nearest(self.num_frames, self.lengths(family))}"
                if self.num_frames > family.limits.max_frames and (hint := self.longer_hint(family)):
                    way_out += f"; {hint}"
            else:
                video = self.video
                width, height = self.sizes(family).nearest(max(video.width, 1), max(video.height, 1))
                way_out = f"nearest of this shape is {width}x{height}"
            raise InvalidRequestError(f"{error.message}; {way_out}", field=error.field) from error
        family.grid.check(self.video, space_multiple=self.space_multiple * family.grid.space)

    def check(self, family: Family) -> None:
        """Raises InvalidRequestError for fields that the family does not support as they are."""
        check_text(self.prompt, family=family, field="prompt")

    def ineffective_fields(self, family: Family) -> dict[str, str]:
        """Return the fields that are set but change nothing, each with the reason. A new request with one is refused; a stored one runs."""
        return {}

    def warnings_for(self, family: Family) -> list[str]:
        """Return warnings about how the result will differ from what the client expects. Those about unused input are
        of the class `Loss`.
        """
        return []


def frame_rate_of(given: Mapping[str, Any], *, otherwise: float) -> float:
    """The given frame rate. An invalid one counts as absent here: validation refuses it by name."""
    try:
        return TypeAdapter(FrameRate).validate_python(given["frame_rate"])
    except KeyError, ValidationError:
        return otherwise


def check_text(text: str, *, family: Family, field: str) -> None:
    """Raises InvalidRequestError when a text is longer than the family reads."""
    if (size := len(text.encode())) > family.limits.max_prompt_bytes:
        raise InvalidRequestError(
            f"{field} must be at most {family.limits.max_prompt_bytes} bytes of UTF-8, got {size}; shorten it", field=field
        )


def check_interval(interval: tuple[float, float]) -> None:
    """Raise InvalidRequestError unless `guidance_interval` is a range of noise levels."""
    low, high = interval
    if not 0 <= low <= high <= 1:
        raise InvalidRequestError(
            f"guidance_interval must be two noise levels from 0 to 1, the lower one first, got {low:g} and {high:g}",
            field="guidance_interval",
        )


def warn_of_untrained_levels(sigmas: Sequence[float] | None, *, trained: Sequence[float] | None, family: Family) -> list[str]:
    """Warn where a few-step model samples at levels that follow from a schedule, instead of its `trained` ones."""
    if sigmas is not None or not trained:
        return []
    way_out = "leave out the settings or LoRAs that change the schedule, such as num_inference_steps"
    return [f"{family.name} is trained for {len(trained) - 1} steps at fixed noise levels, and this request samples at others; {way_out}"]


def check_steps(steps: int, *, family: Family, field: str = "num_inference_steps") -> None:
    """Raises InvalidRequestError for more steps than the family takes, or fewer."""
    if not (minimum := family.limits.min_steps) <= steps <= family.limits.max_steps:
        allowed = minimum if minimum == family.limits.max_steps else f"{minimum} to {family.limits.max_steps}"
        raise InvalidRequestError(f"{field} must be {allowed} steps, got {steps}", field=field)
