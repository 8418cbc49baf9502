"""The options of AIPROD v2."""

from dataclasses import dataclass
from typing import Annotated

from pydantic import Field

from aiprod_components.errors import ConfigError
from aiprod_components.families.options import CacheThreshold, Options, Saving, check_cache_threshold


@dataclass(frozen=True)
class BackboneOptions(Options):
    """How the denoiser and the refiner compute their blocks."""

    precision: Annotated[str, Field(description="Of the blocks: float32 or bfloat16.")] = "float32"
    compile: Annotated[bool, Field(description="Compile the blocks, at the first request of every shape.")] = False
    cache: CacheThreshold = 0.0

    def __post_init__(self) -> None:
        if self.precision not in ("float32", "bfloat16"):
            raise ConfigError(f"precision {self.precision!r} is unknown to this family; it is float32 or bfloat16")
        check_cache_threshold(self.cache)

    def savings(self) -> list[Saving]:
        return [] if self.precision == "bfloat16" else [Saving("precision", "bfloat16", ("denoiser", "refiner"))]
