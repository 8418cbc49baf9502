"""Define the schema of the API's `args.moderation` in serve_config.yaml."""

from typing import Annotated, Self

from pydantic import BaseModel, ConfigDict, Field, model_validator

from aiprod_components.files.written_values import matching


class ScorerArgs(BaseModel):
    """Configures a scorer of texts or images: a local `transformers` classifier or, if `url` is set, an OpenAI-style moderation server.

    model         the classifier's folder, or ORG/NAME on the hub; with `url`, the model's name on that server
    refuse        maps labels to thresholds; content is refused if a label's score reaches its threshold, or if the server flags it
    url           the server's address, ending in /v1
    key_variable  the environment variable with the server's API key
    timeout_s     seconds for the server to score one text or image; a local classifier counts as hung after ten times as long
    """

    model_config = ConfigDict(extra="forbid", frozen=True)

    model: str | None = Field(default=None, min_length=1)
    refuse: dict[str, Annotated[float, Field(gt=0, le=1)]] = {}
    url: Annotated[str, matching(r"https?://[^/\s]\S*", words="a URL that begins with http:// or https://")] | None = None
    key_variable: str | None = None
    timeout_s: float = Field(default=30.0, gt=0)

    @model_validator(mode="after")
    def _check_kind(self) -> Self:
        if self.url is None and (self.model is None or not self.refuse):
            raise ValueError("needs a url, or a model and the labels to refuse, as in {model: ORG/NAME, refuse: {nsfw: 0.5}}")
        return self


class ModerationArgs(BaseModel):
    """Configures [moderation](../operating/moderation.md) of all jobs. If `text` or `pictures` is not set, that content is not checked.

    text               scores prompts
    pictures           scores uploaded images and videos, and all frames before they are shown
    frames_per_second  how many frames per second of video are scored; the last frame always is
    """

    model_config = ConfigDict(extra="forbid", frozen=True)

    text: ScorerArgs | None = None
    pictures: ScorerArgs | None = None
    frames_per_second: float = Field(default=1.0, ge=0.1, le=240)

    @model_validator(mode="after")
    def _check_any(self) -> Self:
        if self.text is None and self.pictures is None:
            raise ValueError("checks nothing; set `text` or `pictures`, or leave moderation out")
        return self
