"""Define the mixins from which a pipeline inherits groups of request fields, each with its checks.

A field is declared here, unless only one pipeline has it. The HTTP schemas and the playground's form are generated from
the declaration. A field's `title` is its label in the form.

A new field needs no change to the other interfaces, because each can pass any field by name: gRPC in the message field
`settings`, the Python client in `VideoSettings.more`, and the command line with `--set`.
"""

from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise
from typing import TYPE_CHECKING, Annotated, Literal, Self

from pydantic import Field

from aiprod_components.calls import EncodePrompt, EnhancePrompt, LoraUse
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import ACCELERATIONS, NO_ACCELERATION, REGULAR_ACCELERATION, Family
from aiprod_components.lora.description import LoraFile
from aiprod_components.pipelines.features.camera import CAMERAS, choose_camera, guess_camera
from aiprod_components.pipelines.features.drafts import as_draft
from aiprod_components.pipelines.features.step_skipping import with_skips
from aiprod_components.pipelines.features.tiny_decoder import with_tiny_decoder
from aiprod_components.pipelines.request.field_types import UPSCALES, FirstFrame, LoraChoice, OneOf, Prompt, Upscale
from aiprod_components.pipelines.request.lora_warnings import warn_of_loras, warn_of_skipped_layers
from aiprod_components.pipelines.request.prompt_warnings import warn_of_syntax, warn_of_truncation
from aiprod_components.pipelines.request.video_request import MediaByField, VideoRequest, check_text
from aiprod_components.plan import Input, Plan, PlanBuilder, Ref
from aiprod_components.values import NPY, VideoShape, check_npy_size

if TYPE_CHECKING:  # so that planning does not load torch
    from aiprod_components.tensors import PromptEmbeds

MAX_LORAS = 8  # in one request
MAX_DRAFTS = 8  # max value of `best_of`, the number of stage 1 results to choose from
FRAME_RATE_TOLERANCE = 0.02  # relative tolerance for frame rates, so that 23.976 counts as 24
TEMPORAL_UPSAMPLER = "temporal_upsampler"  # the network that doubles the frame rate

CONTAINERS = ("mp4", "png", "webp", "jpeg", NPY)  # the file formats that `output_format` may name
AUDIO_FORMAT_HINT = " (m4a and wav are made by pipeline text_to_audio)"  # ends the error message for any other `output_format`


class Sized(VideoRequest, frozen=True):
    """Adds `height` and `width`, for results that have frames."""

    height: int = Field(description="Height in pixels.")
    width: int = Field(description="Width in pixels.")

    @property
    def video(self) -> VideoShape:
        return VideoShape(self.num_frames, self.height, self.width, self.frame_rate)


class Prompted(VideoRequest, frozen=True):
    """Adds prompt enhancement and `acceleration`, for pipelines in which a model reads the prompt."""

    enhance_prompt: bool = Field(default=False, description="Let a language model rewrite the prompt first.")
    acceleration: Annotated[str, OneOf(ACCELERATIONS)] = Field(
        default=NO_ACCELERATION,
        description="`none` computes exactly. `regular` leaves out some work: it is faster and cheaper, and details differ.",
    )

    @property
    def is_accelerated(self) -> bool:
        """Whether the plan may trade exactness for speed."""
        return self.acceleration == REGULAR_ACCELERATION

    def plan(self, family: Family) -> Plan:
        plan = super().plan(family)
        # Where the family supports it, acceleration skips some forward passes (MagCache), and uses a tiny approximate decoder.
        return with_tiny_decoder(with_skips(plan, family), family) if self.is_accelerated else plan

    @property
    def effective_negative_prompt(self) -> str | None:
        """The negative prompt; None without guidance."""
        return None

    def check(self, family: Family) -> None:
        super().check(family)
        if self.enhance_prompt:
            family.language_model()

    def warnings_for(self, family: Family) -> list[str]:
        warnings: list[str] = []
        for field, text in self.client_texts(family):
            warnings += [*warn_of_truncation(text, field=field, family=family), *warn_of_syntax(text, field=field)]
        trained = family.frame_rates
        is_moving = self.has_frames and self.num_frames > 1
        if is_moving and trained and not any(abs(self.frame_rate / rate - 1) < FRAME_RATE_TOLERANCE for rate in trained):
            rates = ", ".join(f"{rate:g}" for rate in trained)
            effect = self.describe_frame_rate_effect(trained[0])
            warnings.append(f"{family.name} was trained at {rates} frames per second; at {self.frame_rate:g} {effect}")
        return warnings

    def client_texts(self, family: Family) -> list[tuple[str, str]]:
        """Return each text that the client wrote and the model reads, after its field."""
        texts = [("prompt", self.prompt), *(("next_prompts", text) for text in dict.fromkeys(self.prompts[1:]) if text != self.prompt)]
        return (
            texts
            if self.effective_negative_prompt in (None, family.sampling.negative_prompt)
            else [*texts, ("negative_prompt", self.effective_negative_prompt)]
        )

    def describe_frame_rate_effect(self, trained: float) -> str:
        """Say what another frame rate than the `trained` one does to the video."""
        return "its motion may jump"

    def chunk_prompts(self, family: Family) -> list[str]:
        """The prompt of each chunk."""
        return [self.prompt]

    def encode_texts(self, steps: PlanBuilder, texts: list[Input[str]], *, alone: bool = False) -> list[Ref["PromptEmbeds"]]:
        """Encode each different text once; `alone` leaves out the negative prompt."""
        name, negative = ("prompt_alone", None) if alone else ("prompt", self.effective_negative_prompt)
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


class FromImage(Sized, frozen=True):
    """Adds a first frame, for image-to-video."""

    image: FirstFrame | None = Field(default=None, description="Image to use as the first frame.")
    first_frame_model: str | None = Field(
        default=None, description="Another model that makes the first frame, from the same prompt, instead of a given image."
    )

    def cropped_uploads(self) -> MediaByField:
        return {} if self.image is None else {"image": self.image.picture}

    def check(self, family: Family) -> None:
        super().check(family)
        if self.first_frame_model is not None:  # `plan_video` takes it out
            raise InvalidRequestError("first_frame_model needs a server that has both models; leave it out here", field="first_frame_model")
        if self.image is not None and self.image.strength != 1 and (way_out := family.unsupported_fields.get("image_strength")):
            raise InvalidRequestError(f"image_strength: {way_out}", field="image_strength")


class WithLoras(VideoRequest, frozen=True):
    """Adds the request's LoRAs."""

    loras: tuple[LoraChoice, ...] = Field(default=(), max_length=MAX_LORAS, description="LoRAs to apply, each with its scale.")

    def check(self, family: Family) -> None:
        super().check(family)
        names = [lora.name for lora in self.loras]
        if twice := next((name for name in names if names.count(name) > 1), None):
            raise InvalidRequestError(f"loras names {twice!r} twice; give it one scale", field="loras")
        for name in names:
            file = family.lora(name)
            if file.control is not None:
                raise InvalidRequestError(
                    f"lora {name!r} follows a reference video; say control={name!r} with a reference_video instead"
                    f"{family.trained_version_hint(name)}",
                    field="loras",
                )
            if "denoiser" not in file.stages and not self.has_stage_2:
                raise InvalidRequestError(f"lora {name!r} changes the {file.component}, which {self.pipeline} does not use", field="loras")

    def warnings_for(self, family: Family) -> list[str]:
        return [
            *super().warnings_for(family),
            *warn_of_loras([lora.name for lora in self.loras if lora.scale], family, has_stage_2=self.has_stage_2),
        ]

    def camera_lora(self, named: Sequence[LoraFile], family: Family) -> LoraFile | None:
        """The LoRA that moves the camera, if the request needs one beside those that it has `named`."""
        return None

    def loras_of(self, component: str, family: Family) -> tuple[LoraUse, ...]:
        """The request's LoRAs for one network: those that it names, that of its camera, and those that these need."""
        files = {family.lora(lora.name): lora.scale for lora in self.loras}
        if camera := self.camera_lora(list(files), family):
            files[camera] = 1.0
        files = {family.lora(name): 1.0 for file, scale in files.items() if scale for name in file.needs} | files
        return tuple(file.use(scale, of_two=family.has_two_transformers) for file, scale in files.items() if component in file.stages)


class WithCamera(WithLoras, frozen=True):
    """Adds `camera`, which selects a LoRA that moves the camera."""

    camera: Annotated[str, OneOf(CAMERAS)] = Field(
        default="auto", description="How the camera moves, by a LoRA of the model. `auto`: as the prompt says. `none`: without such a LoRA."
    )

    def camera_lora(self, named: Sequence[LoraFile], family: Family) -> LoraFile | None:
        return choose_camera(self.camera, prompt=self.prompt, named=named, family=family)

    def warnings_for(self, family: Family) -> list[str]:
        warnings = super().warnings_for(family)
        if any(family.lora(lora.name).camera for lora in self.loras):
            return warnings
        if self.camera != "auto":
            chosen = self.camera_lora((), family)
            return warnings if chosen is None else [*warnings, *warn_of_skipped_layers(chosen, field="camera")]
        for guess in (guess_camera(text, family) for text in dict.fromkeys(self.prompts)):
            warnings += [] if guess.note is None else [guess.note]
            warnings += [] if guess.lora is None else warn_of_skipped_layers(guess.lora, field="camera")
        return warnings


class AsMp4(Sized, frozen=True):
    """The result is always an mp4, which a request may say: the command line does, for `-o NAME.mp4`."""

    output_format: Literal["mp4"] = Field(default="mp4", description="Always mp4.")


class WithFormat(Sized, frozen=True):
    """Adds `output_format`, so that a single frame can be an image file."""

    output_format: Annotated[str, OneOf(CONTAINERS, AUDIO_FORMAT_HINT)] = Field(
        default_factory=lambda fields: "png" if fields.get("num_frames") == 1 else "mp4",
        description="mp4; for a single frame png (the default) or webp, both lossless, or jpeg. "
        "npy has the exact frames as a NumPy array, without audio.",
    )
    mute: bool = Field(default=False, description="Deliver the video without audio.")

    @property
    def has_audio_track(self) -> bool:
        """Whether the file gets audio, if there is any."""
        return self.output_format == "mp4" and not self.mute

    def check(self, family: Family) -> None:
        super().check(family)
        if self.output_format == NPY:
            check_npy_size(self.finished_video)
        elif self.output_format != "mp4" and self.num_frames != 1:
            message = f"output_format {self.output_format} is for a single frame; ask for mp4, or for one frame"
            raise InvalidRequestError(message, field="output_format")


class WithDraft(Sized, frozen=True):
    """Adds `draft`, which ends the plan early with a preview video."""

    draft: bool = Field(default=False, description="Stop early with a rough video, at about a third of the cost. It can be finished later.")

    def plan(self, family: Family) -> Plan:
        plan = super().plan(family)
        return as_draft(plan, family) if self.draft else plan


class Extendable(WithDraft, WithFormat, WithCamera, FromImage, Prompted, frozen=True):
    """The base of pipelines that make a long video in chunks, each of which continues the one before."""

    next_prompts: tuple[Prompt, ...] = Field(
        default=(), description="Prompts for the later chunks of a long video. The last one applies to the end."
    )
    extends: tuple[int, ...] = Field(
        default=(),
        description="Lengths in frames of the videos that this one extends, shortest first. Their frames are kept. Set for extensions.",
    )

    @property
    def prompts(self) -> tuple[str, ...]:
        return self.prompt, *self.next_prompts

    def check(self, family: Family) -> None:
        super().check(family)
        for text in self.next_prompts:
            check_text(text, family=family, field="next_prompts")
        self.check_extends(family)
        chunks = len(self.spans(family))
        if len(self.next_prompts) > chunks - 1:
            raise InvalidRequestError(
                f"next_prompts must be at most {chunks - 1} for {self.num_frames} frames, which are {chunks} chunks, "
                f"got {len(self.next_prompts)}",
                field="next_prompts",
            )

    def check_extends(self, family: Family) -> None:
        """Raise InvalidRequestError unless `extends` has the lengths of videos that this one can begin with."""
        shortest = family.grid.frames_in(1)
        for length, longer in pairwise((*self.extends, self.num_frames)):
            if not shortest <= length < longer or (length - shortest) % family.grid.time:
                raise InvalidRequestError(
                    f"extends must be lengths of {shortest} + a multiple of {family.grid.time} that rise to less than num_frames "
                    f"{self.num_frames}, got {', '.join(map(str, self.extends))}",
                    field="extends",
                )

    def warnings_for(self, family: Family) -> list[str]:
        warnings = super().warnings_for(family)
        if self.draft and (shown := self.spans(family)[0][1]) < self.num_frames:
            warnings.append(f"the draft shows the first {shown} of {self.num_frames} frames; the others are made when it is finished")
        return warnings

    def chunk_cameras(self, family: Family) -> list[Self]:
        """Return for each chunk the request whose LoRAs it has. A later prompt that says nothing of the camera keeps the move."""
        requests = [self]
        for text in self.chunk_prompts(family)[1:]:
            decides = self.camera == "auto" and text != requests[-1].prompt and guess_camera(text, family).note is not None
            requests.append(self.model_copy(update={"prompt": text}) if decides else requests[-1])
        return requests

    def spans(self, family: Family) -> list[tuple[int, int]]:
        """For each chunk its first frame, and the first frame after it."""
        return family.chaining.spans(self.num_frames, family.grid, frame_rate=self.frame_rate, extends=self.extends)

    def chunk_prompts(self, family: Family) -> list[str]:
        """Return `prompt`, then `next_prompts` in order. The last one applies until the end."""
        return [self.prompts[min(index, len(self.next_prompts))] for index in range(len(self.spans(family)))]


class Chunked(Extendable, frozen=True):
    """The base of pipelines that `ChunkRecorder` plans: videos of any length, chosen from several drafts."""

    double_frame_rate: bool = Field(default=False, description="Insert a frame between every two: same duration, twice the frame rate.")
    best_of: int = Field(
        default=1,
        ge=1,
        le=MAX_DRAFTS,
        description="Number of candidates, each from other noise. The model judges them, and finishes only the best.",
    )
    quality_threshold: float | None = Field(
        default=None,
        gt=0,
        le=1,
        allow_inf_nan=False,
        description="Make one more candidate if none has this score. The best is finished anyway; a finding says if it scores lower.",
    )

    @property
    def finished_video(self) -> VideoShape:
        return at_double_rate(self.video) if self.double_frame_rate else self.video

    def check(self, family: Family) -> None:
        super().check(family)
        if self.draft and (self.best_of > 1 or self.quality_threshold is not None):
            other = "best_of" if self.best_of > 1 else "quality_threshold"
            raise InvalidRequestError(f"draft lets you choose, and {other} lets the model; leave one of them out", field="draft")
        if self.double_frame_rate and not family.has(TEMPORAL_UPSAMPLER):
            raise InvalidRequestError(
                f"double_frame_rate needs weights that {family.name} has not; leave it out", field="double_frame_rate"
            )
        if self.double_frame_rate and self.num_frames == 1:
            raise InvalidRequestError("double_frame_rate needs frames to put one between, and num_frames is 1", field="double_frame_rate")

    def check_extends(self, family: Family) -> None:
        minimum = family.grid.frames_in(family.chaining.overlap)
        if (length := min(self.extends, default=minimum)) < minimum:
            raise InvalidRequestError(
                f"extends: an extension needs the last {minimum} frames of its source, which has only {length}; "
                f"choose one of {minimum} frames or more",
                field="extends",
            )
        super().check_extends(family)


class Upscaled(Chunked, frozen=True):
    """The base of two-stage pipelines, which upsample and refine the result of stage 1."""

    upscale: Upscale = Field(default=2.0, description="Size of the video relative to its draft.")

    @property
    def space_multiple(self) -> int:
        return UPSCALES[self.upscale][0]


def at_double_rate(video: VideoShape) -> VideoShape:
    """Return the shape with a frame between every two, and the same duration."""
    return replace(video, num_frames=2 * video.num_frames - 1, frame_rate=2 * video.frame_rate)
