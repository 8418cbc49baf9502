"""Define the config options of a model on the generic path: those that need no knowledge of its networks."""

from dataclasses import dataclass, field
from typing import Annotated, ClassVar

from pydantic import Field

from aiprod_components.architectures.hf.options import ComputeOptions
from aiprod_components.families.options import AUTO, MemorySaving


@dataclass(frozen=True)
class GenericOptions(ComputeOptions):
    """The options of `ComputeOptions` that `names` lists. The others keep their defaults."""

    hub_options: ClassVar[tuple[str, ...]] = ()
    choices: ClassVar[dict[str, tuple[str, ...]]] = {**ComputeOptions.choices, "precision": ("bfloat16", "float32")}

    precision: Annotated[str, Field(description="bfloat16 or float32. Wan's VAE always has float32.")] = "bfloat16"
    tiling: Annotated[str, Field(description="always turns on the VAE's own tiles, which save memory. auto and never leave them off.")] = (
        AUTO
    )
    reference: bool = field(default=True, kw_only=True)  # the networks and their LoRAs compute as in diffusers

    @classmethod
    def names(cls) -> tuple[str, ...]:
        return "precision", "offload", "tiling"

    def of_network(self, name: str) -> object:
        return self.tiling == "always" if name == "vae" else self.offload, self.precision

    def savings(self) -> list[MemorySaving]:
        return [] if self.tiling == "always" else [MemorySaving("tiling", "always", ("denoiser", "vae_decoder"))]
