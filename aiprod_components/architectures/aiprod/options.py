"""The options of AIPROD v2."""

from dataclasses import dataclass, field
from typing import Annotated

from pydantic import Field

from aiprod_components.errors import ConfigError
from aiprod_components.families.options import AUTO, CacheThreshold, Options, Saving, check_cache_threshold

PRECISION = "Of the blocks: float32 or bfloat16. auto is bfloat16 for `aiprod` on a CUDA GPU that multiplies it, and else float32."
REFERENCE = "Compute without fused kernels and shared noise levels, in fixed VAE tiles, and take precision auto as float32."


@dataclass(frozen=True)
class BackboneOptions(Options):
    """How the denoiser and the refiner compute their blocks."""

    precision: Annotated[str, Field(description=PRECISION)] = AUTO
    compile: Annotated[bool, Field(description="Compile the blocks, at the first request of every shape.")] = False
    cache: CacheThreshold = 0.0
    reference: Annotated[bool, Field(description=REFERENCE)] = field(default=False, kw_only=True)

    def __post_init__(self) -> None:
        if self.precision not in (AUTO, "float32", "bfloat16"):
            raise ConfigError(f"precision {self.precision!r} is unknown to this family; it is float32 or bfloat16, or auto")
        check_cache_threshold(self.cache)

    def savings(self) -> list[Saving]:
        return [] if self.precision != "float32" else [Saving("precision", "bfloat16", ("denoiser", "refiner"))]
