"""The options of LTX-2."""

from dataclasses import dataclass, replace
from typing import Annotated, ClassVar

from pydantic import Field

from aiprod_components.architectures.hf.options import ComputeOptions
from aiprod_components.errors import ConfigError
from aiprod_components.families.options import AUTO, FLOAT8, GROUP, PRODUCTS, CacheThreshold, check_cache_threshold

VARIANTS = ("dev", "distilled")
ATTENTIONS = {"flash3": "_flash_3", "xformers": "xformers", "native": "native"}  # option -> diffusers' name, the fastest first


@dataclass(frozen=True)
class LTX2Options(ComputeOptions):
    """Raises ConfigError also for options that exclude each other on every device."""

    choices: ClassVar[dict[str, tuple[str, ...]]] = {**ComputeOptions.choices, "attention": (AUTO, *ATTENTIONS)}

    variant: Annotated[str | None, Field(description="dev (guided) or distilled; by default the checkpoint tells.")] = None
    compile: Annotated[bool, Field(description="Compile the transformer's blocks: minutes at the first request of every kind.")] = False
    attention: Annotated[str, Field(description="flash3, xformers, native, or auto for the fastest that works on the device.")] = AUTO
    cache: CacheThreshold = 0.0

    def __post_init__(self) -> None:
        super().__post_init__()
        check_cache_threshold(self.cache)
        if self.cache and self.offload == GROUP:
            # The order is that of the first pass, and each block sends for the next.
            raise ConfigError("cache and offload: group do not go together (blocks are fetched in their order); leave out one of them")
        if self.compile and self.offload == GROUP:
            raise ConfigError("compile and offload: group do not go together (blocks come and go between two steps); leave out one of them")
        if self.compile and self.precision == FLOAT8:
            # Each layer widens its own weights, which the compiler does not see through: 46 breaks in a block, and no gain.
            raise ConfigError("compile and precision: float8 do not go together; leave out one of them")
        if self.attention == "flash3" and self.precision == "float32":
            raise ConfigError("attention flash3 computes in half precision only; with precision: float32 leave it out")

    @property
    def float8(self) -> str:
        return PRODUCTS if self.compile else FLOAT8

    def outlined(self) -> ComputeOptions:
        return ComputeOptions.outlined(replace(self, compile=False, cache=0.0, attention="native"))
