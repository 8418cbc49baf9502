"""Define and validate the config options of AIPROD v2 models."""

from dataclasses import dataclass, field
from typing import Annotated

from pydantic import Field

from aiprod_components.errors import ConfigError
from aiprod_components.families.options import (
    AUTO,
    FLOAT8,
    CacheThreshold,
    CudaGraphs,
    MemorySaving,
    Options,
    check_cache_threshold,
    check_cuda_graphs,
    describe_missing_bfloat16,
)
from aiprod_components.kernels.attention_backends import ATTENTION_DESCRIPTION, ATTENTIONS, check_precision

PRECISION_HELP = (
    "The number format of the network's blocks: float32, bfloat16, float8 or auto. "
    "auto is bfloat16 for the full-size model `aiprod` on a CUDA GPU with tensor cores for bfloat16, and float32 otherwise. "
    "float8 stores the blocks' weights in FP8. It computes in bfloat16 on such a GPU, and in float32 otherwise."
)
REFERENCE_HELP = (
    "Turn off the optimizations that change rounding, to get a baseline for comparisons. No kernels are fused, "
    "tokens are not grouped by noise level, the VAE's tiles have a fixed size, and precision auto means float32."
)


@dataclass(frozen=True)
class BackboneOptions(Options):
    """How the denoiser and the refiner compute their blocks."""

    precision: Annotated[str, Field(description=PRECISION_HELP)] = AUTO
    compile: Annotated[bool, Field(description="Compile the blocks, at the first request of every shape.")] = False
    cache: CacheThreshold = 0.0
    reference: Annotated[bool, Field(description=REFERENCE_HELP)] = field(default=False, kw_only=True)
    attention: Annotated[str, Field(description=ATTENTION_DESCRIPTION)] = field(default=AUTO, kw_only=True)
    cuda_graphs: CudaGraphs = field(default=False, kw_only=True)

    def __post_init__(self) -> None:
        if self.precision not in (AUTO, "float32", "bfloat16", FLOAT8):
            raise ConfigError(f"precision {self.precision!r} is unknown to this family; it is float32, bfloat16 or float8, or auto")
        if self.compile and self.precision == FLOAT8:
            # Compiled blocks can apply a LoRA only if it is fused (added) into their weights.
            # In FP8 weights, rounding would erase that small change.
            raise ConfigError("compile and precision: float8 do not go together; leave out one of them")
        if self.attention not in (AUTO, *ATTENTIONS):
            raise ConfigError(f"attention {self.attention!r} is unknown to this family; it is {', '.join(ATTENTIONS)}, or auto")
        check_precision(self.attention, self.precision)
        check_cache_threshold(self.cache)
        check_cuda_graphs(self.cuda_graphs, compiles=self.compile)

    def savings(self) -> list[MemorySaving]:
        """Return the changes of options that would save GPU memory, and the stages that each affects."""
        if self.precision == FLOAT8 or self.compile:
            return []
        return [MemorySaving("precision", FLOAT8, ("denoiser", "refiner"))]

    def error_without_bfloat16(self, gpu: str) -> str | None:
        """Return the error message for a GPU without BF16, or None if these options do not need BF16."""
        if self.precision != "bfloat16":
            return None
        return describe_missing_bfloat16(self.precision, gpu, way_out="leave precision out")
