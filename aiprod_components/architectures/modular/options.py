"""The options of modular pipelines."""

from dataclasses import dataclass
from typing import Annotated

from pydantic import Field

from aiprod_components.architectures.hf.options import ComputeOptions
from aiprod_components.families.options import Saving

WORKFLOW = "Which transformer of MiniMax-H3 is served: fl2va (text, first and last frames; the default) or ref2va (reference pictures)."
NOT_OFFERED = ("tiling", "compile", "cache", "transformer_2", "text_encoder", "vae")


@dataclass(frozen=True)
class ModularOptions(ComputeOptions):
    workflow: Annotated[str | None, Field(description=WORKFLOW)] = None

    @classmethod
    def names(cls) -> tuple[str, ...]:
        return tuple(name for name in super().names() if name not in NOT_OFFERED)

    def savings(self) -> list[Saving]:
        return [each for each in super().savings() if each.option not in NOT_OFFERED]
