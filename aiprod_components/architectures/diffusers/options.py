"""The options of diffusers' models."""

from dataclasses import dataclass
from typing import Annotated, ClassVar

from pydantic import Field

from aiprod_components.architectures.hf.options import ComputeOptions
from aiprod_components.families.options import AUTO

SEQUENCE, GUIDANCE = "sequence", "guidance"
PARALLEL = "What the ranks of a denoiser divide: sequence (the tokens), guidance (its two passes), or auto: the first that works."
SPLIT = "Serve the low-noise transformer of Wan 2.2 as the stage denoiser_2, so that each pool holds half of the weights."


@dataclass(frozen=True)
class DiffusersOptions(ComputeOptions):
    choices: ClassVar[dict[str, tuple[str, ...]]] = {**ComputeOptions.choices, "parallel": (AUTO, SEQUENCE, GUIDANCE)}

    parallel: Annotated[str, Field(description=PARALLEL)] = AUTO
    split: Annotated[bool, Field(description=SPLIT)] = False
