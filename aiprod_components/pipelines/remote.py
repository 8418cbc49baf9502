"""Define the pipeline `remote`, which forwards a request to another server.

The model on that server uses its own noise schedule and guidance.
"""

from collections.abc import Collection, Mapping
from typing import Any, ClassVar, Literal, Self

from pydantic import Field

from aiprod_components.calls import RequestVideo
from aiprod_components.families.base import Family
from aiprod_components.pipelines.request.mixins import AsMp4, FromImage, Prompted
from aiprod_components.pipelines.request.video_request import check_steps, check_text
from aiprod_components.plan import PlanBuilder

# What is sent to the remote server for "no negative prompt". An empty string would not do: servers treat an
# empty form field as missing, and use their default negative prompt.
EMPTY_NEGATIVE_PROMPT = " "


class Remote(AsMp4, FromImage, Prompted, frozen=True):
    """Text (and a first frame) to a video, as the server of the model makes it."""

    has_stage_2: ClassVar[bool] = False
    pipeline: Literal["remote"] = "remote"
    num_frames: int = Field(description="Number of frames. The model may make a few more or less.")
    negative_prompt: str | None = Field(default=None, description="What to avoid; empty: nothing. Default: the server's.")
    num_inference_steps: int | None = Field(default=None, ge=1, description="Denoising steps. Default: the server's.")
    guidance_scale: float | None = Field(
        default=None, ge=1, le=20, allow_inf_nan=False, description="How closely to follow the prompt. Default: the server's."
    )
    mute: bool = Field(default=False, description="Deliver the video without audio.")

    @classmethod
    def derived_defaults(cls, given: Mapping[str, Any], family: Family) -> dict[str, Any]:
        """Leave the sampling settings to the other server."""
        return {"negative_prompt": None, "num_inference_steps": None, "guidance_scale": None}

    def drop_unused_defaults(self, given: Collection[str]) -> Self:
        """Return the request with its negative prompt in the form that is stored.

        `given` names the fields that the client has set. If the client set an empty negative prompt, `EMPTY_NEGATIVE_PROMPT` is
        stored. If the client set none, "" is stored, which selects the remote server's default.
        """
        is_emptied = "negative_prompt" in given and self.negative_prompt == ""
        stored = EMPTY_NEGATIVE_PROMPT if is_emptied else (self.negative_prompt or "")
        return self.model_copy(update={"negative_prompt": stored})

    @property
    def effective_negative_prompt(self) -> str | None:
        return self.negative_prompt

    def check_shape(self, family: Family) -> None:
        """Round the size and length to the nearest that the model supports, and check the rounded values.

        The remote server gets the rounded values too. Rounding matters for a stored job, since the model's
        `size_multiple` may have been raised after the job was accepted.
        """
        super(Remote, self.fitted(family)).check_shape(family)

    def check(self, family: Family) -> None:
        super().check(family)
        check_text(self.negative_prompt or "", family=family, field="negative_prompt")
        check_steps(self.num_inference_steps or 1, family=family)

    def record(self, steps: PlanBuilder, family: Family) -> None:
        (text,) = self.texts(steps, family)
        image = None if self.image is None else self.image.picture
        settings = (self.negative_prompt or None, self.num_inference_steps, self.guidance_scale)
        steps.add("video", RequestVideo(text, self.fitted(family).video, self.seed, *settings, image, self.mute or None))
