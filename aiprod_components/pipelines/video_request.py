"""The fields that say what a video shows, the same for all pipelines; and how a request becomes a plan."""

import math
import random
from abc import abstractmethod
from collections.abc import Collection, Mapping
from dataclasses import replace
from itertools import pairwise
from typing import TYPE_CHECKING, Annotated, Any, ClassVar, Self

from pydantic import BaseModel, ConfigDict, Field, TypeAdapter, ValidationError

from aiprod_components.calls import EncodePrompt, EnhancePrompt, Guidance, LoraUse, Sampling
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import REFINING, Family
from aiprod_components.pipelines.camera import CAMERAS, choose_camera
from aiprod_components.pipelines.field_types import (
    UPSCALES,
    FirstFrame,
    FrameRate,
    LoraChoice,
    OneOf,
    Prompt,
    Upscale,
)
from aiprod_components.pipelines.fitting import nearest, nearest_size
from aiprod_components.plan import Input, Plan, PlanBuilder, Ref
from aiprod_components.values import VideoShape

if TYPE_CHECKING:  # so that planning does not load torch
    from aiprod_components.tensors import PromptEmbeds

MAX_SEED = 2**63 - 1
MOST_LORAS = 8
MOST_DRAFTS = 8
JUDGED = ("best_of", "quality_threshold")  # fields for pipelines that make drafts
RATE_SLACK = 0.02  # 23.976 counts as 24
TEMPORAL = "temporal_upsampler"  # the network that puts frames between frames

CONTAINERS = ("mp4", "png", "webp", "jpeg")
SOUND_ALONE = " (m4a and wav are made by pipeline text_to_audio)"


class VideoRequest(BaseModel, frozen=True):
    """A request for a video. Each pipeline has a subclass, with its name, its own fields and `record`.

    Defaults are filled in when a request is made. So it is complete, its seed included, and can be planned again after a crash.
    """

    model_config = ConfigDict(extra="forbid")
    needs_sound: ClassVar[bool] = False  # whether only families with sound have it
    has_pictures: ClassVar[bool] = True  # False: the result is a sound file
    refines: ClassVar[bool] = True  # whether a draft is upsampled and refined
    unused: ClassVar[frozenset[str]] = frozenset()  # fields without effect in this pipeline: not described to clients, and refused

    pipeline: str
    prompt: Prompt = Field(description="What the video shows, in any language.")
    num_frames: int = Field(description="Number of frames: 1 + a multiple of the model's temporal compression. 1 makes a still.")
    height: int = Field(description="Height in pixels.")
    width: int = Field(description="Width in pixels.")
    frame_rate: FrameRate = Field(description="Frames per second.")
    seed: int = Field(
        default_factory=lambda: random.getrandbits(32),
        ge=0,
        le=MAX_SEED,
        description="Random seed. The same seed and settings give the same frames.",
    )
    image: FirstFrame | None = Field(default=None, description="Picture to use as the first frame.")
    first_frame_model: str | None = Field(
        default=None, description="Another model that makes the first frame, from the same prompt, instead of a given picture."
    )
    loras: tuple[LoraChoice, ...] = Field(default=(), max_length=MOST_LORAS, description="LoRAs to apply, each with its scale.")
    camera: Annotated[str, OneOf(CAMERAS)] = Field(
        default="auto", description="How the camera moves, by a LoRA of the model. `auto`: as the prompt says. `none`: without such a LoRA."
    )
    double_frame_rate: bool = Field(default=False, description="Insert a frame between every two: same duration, twice the frame rate.")
    next_prompts: tuple[Prompt, ...] = Field(
        default=(), description="Prompts for the later chunks of a long video. The last one applies to the end."
    )
    extends: tuple[int, ...] = Field(
        default=(),
        description="Lengths in frames of the videos that this one extends, shortest first. Their frames are kept. Set for extensions.",
    )
    enhance_prompt: bool = Field(default=False, description="Let a language model rewrite the prompt first.")
    best_of: int = Field(
        default=1,
        ge=1,
        le=MOST_DRAFTS,
        description="Number of drafts, each from other noise. The model judges them, and finishes only the best.",
    )
    quality_threshold: float | None = Field(
        default=None,
        gt=0,
        le=1,
        allow_inf_nan=False,
        description="Make one more draft if none has this score. The best is finished anyway, and a finding says if its score is lower.",
    )
    output_format: Annotated[str, OneOf(CONTAINERS, SOUND_ALONE)] = Field(
        default_factory=lambda fields: "png" if fields.get("num_frames") == 1 else "mp4",
        description="mp4; for a single frame png (the default) or webp, both lossless, or jpeg.",
    )

    @property
    def components(self) -> tuple[str, ...]:
        """The networks that this pipeline uses and LoRAs can change."""
        return ("denoiser", "refiner") if self.refines else ("denoiser",)

    @property
    def judges_drafts(self) -> bool:
        return self.best_of > 1 or self.quality_threshold is not None

    @property
    def video(self) -> VideoShape:
        return VideoShape(self.num_frames, self.height, self.width, self.frame_rate)

    @property
    def finished_video(self) -> VideoShape:
        """The shape of the file that a client gets."""
        return at_double_rate(self.video) if self.double_frame_rate else self.video

    @property
    def space_multiple(self) -> int:
        """Height and width must be multiples of this many latents."""
        return 1

    @abstractmethod
    def record(self, steps: PlanBuilder, family: Family) -> None:
        """Add the pipeline's calls to `steps`. The last one yields the video."""

    @classmethod
    def derived_defaults(cls, given: Mapping[str, Any], family: Family) -> dict[str, Any]:
        """Defaults that follow from the given fields. They replace the family's."""
        return {}

    def drop_unused_defaults(self, given: Collection[str]) -> Self:
        """Reset defaults of the family that have no effect beside the `given` fields, which would be refused otherwise."""
        return self

    @classmethod
    def family_fault(cls, family: Family) -> str | None:
        """Return why a family does not have this pipeline, or None."""
        if cls.model_fields["pipeline"].default not in family.architecture.pipelines:
            return f"is not for {family.name}; leave pipeline out, or name another model"
        if cls.needs_sound and not family.makes_sound:
            return f"is for families with sound, and {family.name} has none; name another model"
        if cls.refines and (missing := family.missing_for(REFINING)):
            return f"needs {missing}; ti2vid_one_stage works without"
        return None

    @classmethod
    def check_family(cls, family: Family) -> None:
        """Raises InvalidRequestError for a family that does not have this pipeline."""
        if fault := cls.family_fault(family):
            raise InvalidRequestError(f"pipeline {cls.model_fields['pipeline'].default} {fault}", field="pipeline")

    def plan(self, family: Family) -> Plan:
        """Plan the request as calls to stages. Runs nothing. Raises InvalidRequestError when the family cannot make it."""
        self.check_family(family)
        self.check_shape(family)
        self.check(family)
        steps = PlanBuilder(family=family.name, pipeline=self.pipeline, grid=family.grid)
        self.record(steps, family)
        return steps.build()

    def lengths(self, family: Family) -> range:
        """The numbers of frames that a video of this frame rate can have."""
        least, most = family.limits.min_frames, min(family.limits.max_frames, int(family.limits.max_seconds * self.frame_rate + 1e-6))
        return range(least, max(most, least) + 1, family.grid.time)

    def sides(self, family: Family) -> range:
        """The heights and widths that this pipeline can make."""
        multiple = self.space_multiple * family.grid.space
        return range(-(-family.limits.min_side // multiple) * multiple, family.limits.max_side + 1, multiple)

    def given_frames(self) -> tuple[int, float]:
        """The fewest and the most frames that the video may have for its keyframes, reference or sound to fit."""
        return 1, math.inf

    def fitted(self, family: Family, *, frames: float | None = None) -> Self:
        """Return the request with the nearest length and size that the family can make. What is beyond its limits stays as it is.

        `frames` is the exact length where `num_frames` is rounded.
        """
        lengths, (fewest, most) = self.lengths(family), self.given_frames()
        fields: dict[str, int] = {}
        if 0 < self.num_frames < lengths.stop and self.num_frames not in lengths:
            fields["num_frames"] = nearest(
                self.num_frames if frames is None else frames, [length for length in lengths if fewest <= length <= most] or lengths
            )
        sides, limits = self.sides(family), family.limits
        if self.has_pictures and limits.takes_size(self.video) and not {self.height, self.width} <= set(sides):
            width, height = nearest(self.width, sides), nearest(self.height, sides)
            if width * height > limits.max_pixels:
                width, height = nearest_size(self.width, self.height, sides=sides, max_pixels=limits.max_pixels)
            fields |= {"width": width, "height": height}
        return self.model_copy(update=fields)

    def check_shape(self, family: Family) -> None:
        """Raises InvalidRequestError, naming the nearest possible value, for a length or a size that the family cannot make."""
        try:
            family.limits.check(self.video)
        except InvalidRequestError as error:
            if error.field == "num_frames":
                way_out = f"nearest is {nearest(self.num_frames, self.lengths(family))}"
            else:
                sides = self.sides(family)
                width, height = nearest_size(max(self.width, 1), max(self.height, 1), sides=sides, max_pixels=family.limits.max_pixels)
                way_out = f"nearest of this shape is {width}x{height}"
            raise InvalidRequestError(f"{error.message}; {way_out}", field=error.field) from error
        family.grid.check(self.video, space_multiple=self.space_multiple * family.grid.space)

    def check(self, family: Family) -> None:
        """Raises InvalidRequestError for fields that the family does not support as they are."""
        if self.first_frame_model is not None:  # `plan_video` takes it out
            raise InvalidRequestError("first_frame_model needs a server that has both models; leave it out here", field="first_frame_model")
        check_text(self.prompt, family=family, field="prompt")
        for text in self.next_prompts:
            check_text(text, family=family, field="next_prompts")
        if self.image is not None and self.image.strength != 1 and (way_out := family.absent_fields.get("image_strength")):
            raise InvalidRequestError(f"image_strength: {way_out}", field="image_strength")
        self._check_extends(family)
        chunks = len(self.spans(family))
        if len(self.next_prompts) > chunks - 1:
            raise InvalidRequestError(
                f"next_prompts must be at most {chunks - 1} for {self.num_frames} frames, which are {chunks} chunks, "
                f"got {len(self.next_prompts)}",
                field="next_prompts",
            )
        if self.enhance_prompt:
            family.language_model()
        if self.double_frame_rate and not family.has(TEMPORAL):
            raise InvalidRequestError(
                f"double_frame_rate needs weights that {family.name} has not; leave it out", field="double_frame_rate"
            )
        if self.double_frame_rate and self.num_frames == 1:
            raise InvalidRequestError("double_frame_rate needs frames to put one between, and num_frames is 1", field="double_frame_rate")
        if self.has_pictures and self.output_format != "mp4" and self.num_frames != 1:
            raise InvalidRequestError(
                f"output_format {self.output_format} is for a single frame; ask for mp4, or for one frame",
                field="output_format",
            )
        names = [lora.name for lora in self.loras]
        if twice := next((name for name in names if names.count(name) > 1), None):
            raise InvalidRequestError(f"loras names {twice!r} twice; give it one scale", field="loras")
        for name in names:
            file = family.lora(name)
            if file.control is not None:
                raise InvalidRequestError(
                    f"lora {name!r} follows a reference video; say control={name!r} with a reference_video instead"
                    f"{family.other_lora(name)}",
                    field="loras",
                )
            if file.component not in self.components:
                raise InvalidRequestError(f"lora {name!r} changes the {file.component}, which {self.pipeline} does not use", field="loras")

    def _check_extends(self, family: Family) -> None:
        least = family.grid.frames_in(family.chaining.overlap)
        for length, longer in pairwise((*self.extends, self.num_frames)):
            if length < least:
                raise InvalidRequestError(
                    f"extends: an extension needs the last {least} frames of its source, which has only {length}; "
                    f"choose one of {least} frames or more",
                    field="extends",
                )
            if length >= longer or (length - 1) % family.grid.time:
                raise InvalidRequestError(
                    f"extends must be lengths of 1 + a multiple of {family.grid.time} that rise to less than num_frames "
                    f"{self.num_frames}, got {', '.join(map(str, self.extends))}",
                    field="extends",
                )

    def warnings_for(self, family: Family) -> list[str]:
        """Say in sentences what makes the result other than its client expects."""
        negative = "" if self.negative in (None, family.sampling.negative_prompt) else self.negative
        texts = dict.fromkeys((self.prompt, *self.next_prompts, negative))
        said = [f"{cut}; shorten it: {text[:40]}…" for text in texts if (cut := family.truncation(text))]
        said += [
            f"lora {lora.name!r} is that of {family.name} itself{other}" for lora in self.loras if (other := family.other_lora(lora.name))
        ]
        if self.camera == "auto" and self.next_prompts:
            first, *later = (choose_camera("auto", prompt=text, named=(), family=family) for text in (self.prompt, *self.next_prompts))
            if other := next((lora for lora in later if lora and lora != first), None):
                said.append(f"a later prompt asks for lora {other.name!r}, but the first one decides the camera of the whole video")
        trained = family.frame_rates
        if self.has_pictures and trained and not any(abs(self.frame_rate / rate - 1) < RATE_SLACK for rate in trained):
            rates = ", ".join(f"{rate:g}" for rate in trained)
            said.append(f"{family.name} was trained at {rates} frames per second; at {self.frame_rate:g} its motion may jump")
        return said

    def spans(self, family: Family) -> list[tuple[int, int]]:
        """For each chunk its first frame, and the first frame after it."""
        return family.chaining.spans(self.num_frames, family.grid, frame_rate=self.frame_rate, extends=self.extends)

    def chunk_prompts(self, family: Family) -> list[str]:
        """The prompt of each chunk: `prompt`, then `next_prompts` in turn. The last one applies to the end."""
        texts = [self.prompt, *self.next_prompts]
        return [texts[min(index, len(texts) - 1)] for index in range(len(self.spans(family)))]

    def loras_of(self, component: str, family: Family) -> tuple[LoraUse, ...]:
        """The request's LoRAs for one network: those that it names, that of its camera, and those that these need."""
        files = {family.lora(lora.name): lora.scale for lora in self.loras}
        if self.has_pictures and (camera := choose_camera(self.camera, prompt=self.prompt, named=list(files), family=family)):
            files[camera] = 1.0
        files = {family.lora(name): 1.0 for file, scale in files.items() if scale for name in file.needs} | files
        return tuple(
            LoraUse(file.name, scale) for file, scale in files.items() if component in (file.component, "refiner" if file.refines else None)
        )

    def refinement(self, family: Family, *, seed: int) -> Sampling:
        """How stage 2 samples: from a noised draft, without guidance."""
        return Sampling(family.sampling.refinement_sigmas, Guidance(), seed)

    @property
    def negative(self) -> str | None:
        """The negative prompt; None without guidance."""
        return None

    def encode_prompts(self, steps: PlanBuilder, family: Family) -> list[Ref["PromptEmbeds"]]:
        """Add the encoding of every chunk's prompt."""
        return self.encode_texts(steps, self.texts(steps, family))

    def encode_texts(self, steps: PlanBuilder, texts: list[Input[str]], *, alone: bool = False) -> list[Ref["PromptEmbeds"]]:
        """Encode each different text once; `alone` leaves out the negative prompt."""
        name, negative = ("prompt_alone", None) if alone else ("prompt", self.negative)
        encoded: dict[Input[str], Ref[PromptEmbeds]] = {}
        for text in texts:
            if text not in encoded:
                encoded[text] = steps.add(name if not encoded else f"{name}_{len(encoded) + 1}", EncodePrompt(text, negative))
        return [encoded[text] for text in texts]

    def texts(self, steps: PlanBuilder, family: Family) -> list[Input[str]]:
        """The text of each chunk. An enhanced prompt continues the enhanced prompts before it."""
        texts: list[Input[str]] = [*self.chunk_prompts(family)]
        if not self.enhance_prompt:
            return texts
        enhanced: list[Input[str]] = []
        for index, text in enumerate(texts):
            name = "enhanced" if index == 0 else f"enhanced_{index + 1}"
            enhanced.append(steps.add(name, EnhancePrompt(text, tuple(enhanced))))
        return enhanced


class Upscaled(BaseModel, frozen=True):
    """What pipelines that upsample a draft have in common."""

    upscale: Upscale = Field(default=2.0, description="Size of the video relative to its draft.")

    @property
    def space_multiple(self) -> int:
        return UPSCALES[self.upscale][0]


def at_double_rate(video: VideoShape) -> VideoShape:
    """Return the shape with a frame between every two, and the same duration."""
    return replace(video, num_frames=2 * video.num_frames - 1, frame_rate=2 * video.frame_rate)


def frame_rate_of(given: Mapping[str, Any], *, otherwise: float) -> float:
    """The given frame rate. An invalid one counts as absent here: validation refuses it by name."""
    try:
        return TypeAdapter(FrameRate).validate_python(given["frame_rate"])
    except (KeyError, ValidationError):
        return otherwise


def check_text(text: str, *, family: Family, field: str) -> None:
    """Raises InvalidRequestError when a text is longer than the family reads."""
    if (size := len(text.encode())) > family.limits.max_prompt_bytes:
        raise InvalidRequestError(
            f"{field} must be at most {family.limits.max_prompt_bytes} bytes of UTF-8, got {size}; shorten it", field=field
        )


def check_steps(steps: int, *, family: Family, field: str = "num_inference_steps") -> None:
    """Raises InvalidRequestError for more steps than the family takes."""
    if steps > family.limits.max_steps:
        raise InvalidRequestError(f"{field} must be 1 to {family.limits.max_steps} steps, got {steps}", field=field)
