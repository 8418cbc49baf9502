"""The options of LTX-2."""

from dataclasses import dataclass
from typing import Annotated

from pydantic import Field

from aiprod_components.architectures.hf.options import ComputeOptions

VARIANTS = ("dev", "distilled")


@dataclass(frozen=True)
class LTX2Options(ComputeOptions):
    variant: Annotated[str | None, Field(description="dev (guided) or distilled; by default the checkpoint tells.")] = None
