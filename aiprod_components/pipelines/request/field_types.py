"""Define the pydantic types of request fields: images, videos, audio, LoRAs and guidance settings."""

import unicodedata
from collections.abc import Callable
from dataclasses import dataclass
from typing import Annotated, Any

from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    ConfigDict,
    Field,
    GetCoreSchemaHandler,
    GetJsonSchemaHandler,
    WithJsonSchema,
)
from pydantic.config import JsonDict
from pydantic.json_schema import JsonSchemaValue
from pydantic_core import CoreSchema
from pydantic_core.core_schema import no_info_after_validator_function

from aiprod_components.calls import Guidance
from aiprod_components.values import Footage, InputAudio, InputImage


def _require_type(kind: type, what: str) -> Callable[[Any], Any]:
    """Return a validator that accepts only instances of `kind`.

    `what` completes the error for other values: "an image" gives "must be an image".
    """

    def check(value: Any) -> Any:
        if isinstance(value, kind):
            return value
        raise ValueError(f"must be {what}")

    return check


def _check_prompt(text: str) -> str:
    """Refuse a prompt that has only spaces and control characters."""
    # Unicode's categories of spaces (Zs), line and paragraph separators (Zl, Zp), and control and format characters (Cc, Cf).
    if all(unicodedata.category(character) in ("Zs", "Zl", "Zp", "Cc", "Cf") for character in text):
        raise ValueError("says nothing; describe what the video shows")
    return text


@dataclass(frozen=True)
class OneOf:
    """Restricts a text field to the values in `names`, as in `Annotated[str, OneOf(("a", "b"))]`.

    Any other value is refused, with an error that ends with `hint`.
    """

    names: tuple[str, ...]
    hint: str = ""

    def __get_pydantic_core_schema__(self, source: Any, handler: GetCoreSchemaHandler) -> CoreSchema:
        return no_info_after_validator_function(self._check, handler(source))

    def __get_pydantic_json_schema__(self, schema: CoreSchema, handler: GetJsonSchemaHandler) -> JsonSchemaValue:
        return {"type": "string", "enum": list(self.names)}

    def _check(self, value: str) -> str:
        if value not in self.names:
            raise ValueError(f"must be one of {', '.join(self.names)}{self.hint}")
        return value


# How media fields appear in the JSON schema. "Footage" is a video that a request gives as input.
IMAGE_SCHEMA = {"type": "string", "contentEncoding": "base64", "contentMediaType": "image/png"}
FOOTAGE_SCHEMA = {"type": "string", "contentEncoding": "base64", "contentMediaType": "video/mp4"}
AUDIO_SCHEMA = {"type": "string", "contentEncoding": "base64", "contentMediaType": "audio/wav"}
ImageField = Annotated[
    InputImage, BeforeValidator(_require_type(InputImage, "an image: PNG, JPEG or WebP bytes")), WithJsonSchema(IMAGE_SCHEMA)
]
FootageField = Annotated[
    Footage, BeforeValidator(_require_type(Footage, "a video: mp4, mov or webm bytes")), WithJsonSchema(FOOTAGE_SCHEMA)
]
AudioField = Annotated[
    InputAudio, BeforeValidator(_require_type(InputAudio, "audio: wav, mp3, aac, flac, mp4 or webm bytes")), WithJsonSchema(AUDIO_SCHEMA)
]
Prompt = Annotated[str, Field(min_length=1), AfterValidator(_check_prompt)]
FrameRate = Annotated[float, Field(ge=1, le=120, allow_inf_nan=False)]
Strength = Annotated[float, Field(gt=0, le=1, allow_inf_nan=False)]


# For each factor by which stage 1's result can be upscaled: its numerator, its denominator and its upsampler network.
UPSCALES: dict[float, tuple[int, int, str]] = {
    2.0: (2, 1, "upsampler"),
    1.5: (3, 2, "upsampler_3_2"),
    0.75: (3, 4, "upsampler_3_4"),
    4.0: (4, 1, "upsampler_4_1"),
}


def _known_upscale(value: float) -> float:
    if value not in UPSCALES:
        choices = ", ".join(f"{scale:g}" for scale in UPSCALES)
        raise ValueError(f"must be one of {choices}")
    return value


Upscale = Annotated[float, AfterValidator(_known_upscale), WithJsonSchema({"type": "number", "enum": list(UPSCALES)})]


class Part(BaseModel):
    """An object in a request."""

    model_config = ConfigDict(extra="forbid", frozen=True, arbitrary_types_allowed=True, hide_input_in_errors=True)


class FirstFrame(Part):
    """An image for the first frame. At strength 1 the frame equals it."""

    picture: ImageField
    strength: Strength = 1.0


class Keyframe(Part):
    """An image for the frame number `frame`, counted from 0. At strength 1 the frame matches it as closely as the model
    can.
    """

    picture: ImageField
    frame: int = Field(ge=0)
    strength: Strength = 1.0


class Reference(Part):
    """A video to follow, and how closely."""

    footage: FootageField
    strength: Strength = 1.0


class GivenAudio(Part):
    """Audio that the video goes with."""

    sound: AudioField


class LoraChoice(Part):
    """A LoRA of the family. A negative scale subtracts its effect."""

    name: str = Field(min_length=1, max_length=100)
    scale: float = Field(default=1.0, ge=-10, le=10, allow_inf_nan=False)


def _omit_default(schema: JsonDict) -> None:
    """Remove the default from the schema of a list that must not be empty."""
    schema.pop("default")


class SkipGuidance(Part):
    """Spatiotemporal skip guidance (STG): steers away from a prediction made without self-attention in `blocks`, counted from 0.

    Scale 0 turns it off, and needs no blocks.
    """

    scale: float = Field(ge=0, le=10, allow_inf_nan=False)
    blocks: tuple[Annotated[int, Field(ge=0)], ...] = Field(
        default=(),
        min_length=1,
        json_schema_extra=_omit_default,
    )

    @classmethod
    def of(cls, guidance: Guidance) -> "SkipGuidance | None":
        return cls(scale=guidance.stg_scale, blocks=guidance.stg_blocks) if guidance.stg_scale else None


class AudioGuidance(Part):
    """Guidance of the audio. Fields work as their namesakes for the video; `skip_scale` uses the blocks of `skip_guidance`."""

    scale: float = Field(default=1.0, ge=1, le=30, allow_inf_nan=False)
    skip_scale: float = Field(default=0.0, ge=0, le=10, allow_inf_nan=False)
    modality_scale: float = Field(default=1.0, ge=1, le=30, allow_inf_nan=False)
    rescale: float = Field(default=0.0, ge=0, le=1, allow_inf_nan=False)

    @classmethod
    def of(cls, guidance: Guidance) -> "AudioGuidance":
        return cls(scale=guidance.scale, skip_scale=guidance.stg_scale, modality_scale=guidance.modality_scale, rescale=guidance.rescale)


class ProjectedGuidance(Part):
    """Adaptive projected guidance (APG): reduces the part of guidance that is parallel to the prediction, to avoid oversaturation."""

    parallel: float = Field(default=0.0, ge=0, le=1, allow_inf_nan=False, description="Share of the parallel part to keep.")
    threshold: float = Field(
        default=0.0, ge=0, allow_inf_nan=False, description="Largest root mean square of the guidance; 0 sets no bound."
    )
    momentum: float = Field(default=-0.5, gt=-1, lt=1, allow_inf_nan=False, description="Weight of the earlier steps' guidance.")
