"""Define the config options of a model that runs on remote servers, such as those of vLLM-Omni or SGLang.

The word "engine" has two uses here. The option `engine` names the remote servers' software. The stage `engine` is our
stage that sends the requests to those servers.
"""

from dataclasses import dataclass
from typing import Annotated, Literal

from pydantic import BaseModel, ConfigDict, Field, JsonValue

from aiprod_components.families.options import Options
from aiprod_components.files.written_values import matching

# The name of a field in the request to the remote server.
FieldName = Annotated[str, Field(min_length=1)]


class VideoDefaults(BaseModel):
    """The size, length and frame rate for requests that do not specify them."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    size: Annotated[str, matching(r"[1-9]\d{1,4}x[1-9]\d{1,4}", words="WIDTHxHEIGHT, such as 1280x704")]
    num_frames: int = Field(ge=1)
    fps: float = Field(ge=1, le=120)


class Dialect(BaseModel):
    """Changes to the requests that are sent to the remote server, for a model that expects other fields than usual."""

    model_config = ConfigDict(extra="forbid", frozen=True, allow_inf_nan=False)

    add: dict[FieldName, JsonValue] = Field(
        default={}, description="Extra fields to send. A value `$NAME` is replaced by that value of the user's request."
    )
    add_with_picture: dict[FieldName, JsonValue] = Field(default={}, description="Extra fields to send if the request has a first frame.")
    rename: dict[str, FieldName] = Field(default={}, description="The server's names for AIPROD's fields.")
    omit: list[str] = Field(default=[], description="AIPROD's fields that are not sent.")
    body: Literal["form", "json"] = Field(default="form", description="How the fields are encoded.")


@dataclass(frozen=True)
class RemoteOptions(Options):
    """The options of a model that runs on another server, or on several."""

    url: Annotated[str | list[str] | None, Field(description="The remote server's URL up to /v1, or a list of such URLs.")] = None
    engine: Annotated[str | None, Field(description="The software that the remote server runs, such as vllm-omni.")] = None
    model: Annotated[str | None, Field(description="The model's name on the remote server. By default, that server chooses.")] = None
    key_variable: Annotated[
        str | None,
        Field(description="The environment variable with the remote server's API key. Set it where the stage `engine` runs."),
    ] = None
    in_flight: Annotated[
        int, Field(ge=1, le=64, description="How many videos each replica of the stage `engine` sends to each server at once.")
    ] = 1
    size_multiple: Annotated[
        int | None,
        Field(ge=8, le=128, description="Widths and heights are rounded to a multiple of this: 16 for sglang and fastvideo, else 8."),
    ] = None
    prompt_bytes: Annotated[
        int,
        Field(ge=1, description="How many bytes of a prompt the model is sure to read. A longer prompt needs `allow_partial`."),
    ] = 2000  # about Wan's 512 tokens
    defaults: Annotated[VideoDefaults | None, Field(description="size, num_frames and fps of requests that name none.")] = None
    dialect: Annotated[
        Dialect | None,
        Field(description="Fields to [add, rename or omit](../models/other-engines.md#dialects) in the requests to its server."),
    ] = None
