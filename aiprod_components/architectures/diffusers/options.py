"""The options of diffusers' models."""

from dataclasses import dataclass, replace
from typing import Annotated, ClassVar

from pydantic import Field

from aiprod_components.architectures.hf.options import ComputeOptions
from aiprod_components.families.options import AUTO, Saving

SEQUENCE, GUIDANCE, BOTH = "sequence", "guidance", "both"
PARALLEL = "What the ranks of a denoiser divide: sequence (the tokens), guidance (its two passes), both, or auto: the first that works."
SPLIT = "Serve the low-noise transformer of Wan 2.2 as the stage denoiser_2, so that each pool holds half of the weights."


@dataclass(frozen=True)
class DiffusersOptions(ComputeOptions):
    choices: ClassVar[dict[str, tuple[str, ...]]] = {**ComputeOptions.choices, "parallel": (AUTO, SEQUENCE, GUIDANCE, BOTH)}

    parallel: Annotated[str, Field(description=PARALLEL)] = AUTO
    split: Annotated[bool, Field(description=SPLIT)] = False

    def savings(self) -> list[Saving]:
        """Offer `tiling` only for the decoder: the encoders of these models do not tile."""
        return [replace(each, stages=("vae_decoder",)) if each.option == "tiling" else each for each in super().savings()]
