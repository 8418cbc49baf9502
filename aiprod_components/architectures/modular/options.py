"""The options of modular pipelines."""

from dataclasses import dataclass, field
from typing import Annotated

from pydantic import Field

from aiprod_components.architectures.hf.options import ComputeOptions
from aiprod_components.errors import ConfigError
from aiprod_components.families.options import Saving

WORKFLOW = "Which transformer of MiniMax-H3 is served: fl2va (text, first and last frames; the default) or ref2va (references)."
REFERENCE_TOKENS = "The most tokens that a request's reference pictures, videos and sounds may add to its video."
NOT_OFFERED = ("tiling", "compile", "cache", "transformer_2", "text_encoder", "vae")


@dataclass(frozen=True)
class ModularOptions(ComputeOptions):
    workflow: Annotated[str | None, Field(description=WORKFLOW)] = None
    # The default admits any twelve references of 16:9 for a video of the default length.
    max_reference_tokens: Annotated[int, Field(description=REFERENCE_TOKENS, ge=1)] = field(default=270_000, kw_only=True)

    def __post_init__(self) -> None:
        super().__post_init__()
        if type(most := self.max_reference_tokens) is not int or most < 1:
            raise ConfigError(f"max_reference_tokens must be a whole number from 1 on, got {most!r}")

    @classmethod
    def names(cls) -> tuple[str, ...]:
        return tuple(name for name in super().names() if name not in NOT_OFFERED)

    def savings(self) -> list[Saving]:
        return [each for each in super().savings() if each.option not in NOT_OFFERED]
