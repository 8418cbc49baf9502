"""The model's own pipeline: text to a video or a picture in one stage, with the model's schedule and guidance."""

from typing import ClassVar, Literal

from pydantic import Field

from aiprod_components.calls import DecodeVideo, EncodeFirstFrame, EncodePrompt, Sample
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.pipelines.mixins import FromPicture, Prompted, WithCamera, WithFormat
from aiprod_components.pipelines.video_request import check_steps, check_text
from aiprod_components.plan import PlanBuilder


class Native(WithFormat, WithCamera, FromPicture, Prompted, frozen=True):
    """Text (and a first frame) to a video or a picture, as the model's own pipeline makes it."""

    refines: ClassVar[bool] = False
    pipeline: Literal["native"] = "native"
    negative_prompt: str = Field(default="", description="What to avoid. Needs guidance.")
    num_inference_steps: int = Field(ge=1, description="Denoising steps.")
    guidance_scale: float = Field(
        default=1.0, ge=1, le=30, allow_inf_nan=False, description="How closely to follow the prompt; 1 turns guidance off."
    )

    def check(self, family: Family) -> None:
        super().check(family)
        check_text(self.negative_prompt, family=family, field="negative_prompt")
        check_steps(self.num_inference_steps, family=family)
        if self.negative_prompt and self.guidance_scale == 1:
            raise InvalidRequestError(
                "negative_prompt needs guidance, and guidance_scale is 1; raise it or leave negative_prompt out", field="negative_prompt"
            )

    def record(self, steps: PlanBuilder, family: Family) -> None:
        (text,) = self.texts(steps, family)
        negative = None if self.guidance_scale == 1 or "negative_prompt" in family.absent_fields else self.negative_prompt
        prompt, passes = steps.add("prompt", EncodePrompt(text, negative)), 1 if negative is None else 2
        picture = None if self.image is None else steps.add("first_frame", EncodeFirstFrame(prompt, self.image.picture, self.video))
        loras = self.loras_of("denoiser", family)
        call = Sample(prompt, self.video, self.num_inference_steps, self.guidance_scale, passes, self.seed, picture, loras)
        steps.add("video", DecodeVideo((steps.add("draft", call),), self.video, container=self.output_format, picture=picture))
