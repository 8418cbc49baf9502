"""Define and validate the config options of diffusers models."""

from dataclasses import dataclass, field, replace
from typing import Annotated, ClassVar

from pydantic import Field

from aiprod_components.architectures.hf.options import ComputeOptions
from aiprod_components.errors import ConfigError
from aiprod_components.families.division import BOTH_PARALLEL, GUIDANCE_PARALLEL, SEQUENCE_PARALLEL
from aiprod_components.families.options import AUTO, MemorySaving

# The user documentation of the options below.
PARALLEL_HELP = (
    "What the ranks of a denoiser divide among themselves: sequence (the tokens), guidance (the two guidance passes), or both. "
    "auto takes the first of these three that works with the number of ranks."
)
# Wan 2.2 A14B has two transformers: one for the sampler steps at high noise, and one for those at low noise.
SPLIT_HELP = "Serve the low-noise transformer of Wan 2.2 as the stage denoiser_2, so that each pool holds half of the weights."
SPARSITY_HELP = (
    "For a Wan model that is trained for sparse attention: the fraction of keys that attention skips. "
    "The default is the fraction that was published with the model, if any. 0 means dense attention."
)


@dataclass(frozen=True)
class DiffusersOptions(ComputeOptions):
    """The options of a diffusers model, in addition to those of `ComputeOptions`."""

    # The allowed values of each option that takes a name.
    choices: ClassVar[dict[str, tuple[str, ...]]] = {
        **ComputeOptions.choices,
        "parallel": (AUTO, SEQUENCE_PARALLEL, GUIDANCE_PARALLEL, BOTH_PARALLEL),
    }

    parallel: Annotated[str, Field(description=PARALLEL_HELP)] = AUTO
    split: Annotated[bool, Field(description=SPLIT_HELP)] = False
    sparsity: Annotated[float | None, Field(description=SPARSITY_HELP)] = field(default=None, kw_only=True)

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.sparsity is not None and not 0 <= self.sparsity < 1:
            raise ConfigError(f"sparsity {self.sparsity!r} is not a fraction of keys to skip; take one from 0 to below 1, such as 0.85")

    def savings(self) -> list[MemorySaving]:
        """Return the changes of options that would save GPU memory, each with the stages that it helps."""
        # `tiling` helps only the VAE decoder, because the VAE encoder of a diffusers model does not work in tiles.
        return [replace(each, stages=("vae_decoder",)) if each.option == "tiling" else each for each in super().savings()]
