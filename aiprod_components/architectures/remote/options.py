"""The options of a model on other servers."""

from dataclasses import dataclass
from typing import Annotated

from pydantic import BaseModel, ConfigDict, Field

from aiprod_components.families.options import Options


class VideoDefaults(BaseModel):
    """The video that a request without these fields gets."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    size: str = Field(pattern=r"^[1-9]\d{1,4}x[1-9]\d{1,4}$")
    num_frames: int = Field(ge=1)
    fps: float = Field(ge=1, le=120)


@dataclass(frozen=True)
class RemoteOptions(Options):
    url: Annotated[str | list[str] | None, Field(description="The address of its server up to /v1, or a list of several.")] = None
    engine: Annotated[str | None, Field(description="What answers there, such as vllm-omni.")] = None
    model: Annotated[str | None, Field(description="The model's name there; by default the server's own.")] = None
    key_variable: Annotated[str | None, Field(description="The environment variable with the API key, wherever `engine` runs.")] = None
    in_flight: Annotated[int, Field(ge=1, le=64, description="Videos that each server gets at once from each replica of `engine`.")] = 1
    size_multiple: Annotated[
        int | None,
        Field(ge=8, le=128, description="Widths and heights are rounded to a multiple of it; 16 for sglang and fastvideo, else 8."),
    ] = None
    defaults: Annotated[VideoDefaults | None, Field(description="size, num_frames and fps of requests that name none.")] = None
