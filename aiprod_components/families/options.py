"""Define the base class of a model family's options, such as precision and offloading.

Each architecture has a subclass, whose fields are the keys of the family's `args` in the Serve config.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass, fields, replace
from typing import Annotated, Any, ClassVar, Self

from pydantic import Field, ValidationError, ValidatorFunctionWrapHandler, WrapValidator

from aiprod_components.errors import ConfigError
from aiprod_components.files.written_values import BOOLEAN_WORDS

# Values of the option `precision`.
FLOAT8 = "float8"  # weights are stored in float8 with a scale per row, and upcast for each call
FLOAT8_PRODUCTS = "float8_products"  # the transformer's matrix products run in float8 too
AUTO = "auto"  # as an option's value, lets AIPROD choose
GROUP_OFFLOAD = "group"  # `offload: group` keeps weights in RAM, and copies them to the GPU as needed
# `offload: conditioning` offloads only the weights that need to run just once per video. These are the text encoder,
# and the transformer's layers whose only input is the noise level (the AdaLN modulations).
CONDITIONING_OFFLOAD = "conditioning"
# Each stage's default size in float8, as a fraction of its size in bfloat16. Stages that do not shrink are left out.
FLOAT8_FRACTIONS: Mapping[str, float] = {"text_encoder": 0.65, "denoiser": 0.5, "refiner": 0.5}


@dataclass(frozen=True)
class MemorySaving:
    """An option that saves memory, and the stages that it helps."""

    option: str
    value: str
    stages: tuple[str, ...]

    def __str__(self) -> str:
        return f"{self.option}: {self.value}"


@dataclass(frozen=True)
class Options:
    """The options of a family. Subclasses raise ConfigError for values that they cannot take."""

    hub_options: ClassVar[tuple[str, ...]] = ()  # the options whose values may name something on the Hugging Face Hub

    @classmethod
    def names(cls) -> tuple[str, ...]:
        return tuple(field.name for field in fields(cls))

    @property
    def dtype_name(self) -> str:
        """The dtype of the stages' results. The weights may be stored in another dtype, such as FP8."""
        return "float32"

    @property
    def can_offload(self) -> bool:
        """Whether `offload: group` could be turned on: it is off now, and is compatible with the other options."""
        try:
            return "offload" in self.names() and self.changed(offload=GROUP_OFFLOAD) != self
        except ConfigError:
            return False

    def changed(self, **options: Any) -> Self:
        return replace(self, **options)

    def of_network(self, name: str) -> object:
        """Return the options that a loaded network depends on. Models share it only where they agree."""
        return self

    def savings(self) -> list[MemorySaving]:
        """Return the options that would reduce the family's memory.

        No two help the same stage, and each works on every CUDA GPU on which the present options do.
        """
        return []

    def error_without_bfloat16(self, gpu: str) -> str | None:
        """Return why the named GPU, which lacks bfloat16, cannot sample with these options, or None."""
        return None


def describe_missing_bfloat16(precision: str, gpu: str, *, way_out: str) -> str:
    """Return the error message for a precision that needs bfloat16, on a GPU that lacks it."""
    problem = f"precision {precision} needs attention in bfloat16, which the {gpu} lacks"
    return f"{problem}; {way_out}, or use a GPU of compute capability 8.0 or later, such as an L4 or an RTX 3060"


def _reword_switch(given: object, check: ValidatorFunctionWrapHandler) -> float | None:
    # Only rewords a refusal: Serve itself validates leniently, and takes false as 0.
    try:
        return check(given)
    except ValidationError as error:
        if str(given).casefold() in BOOLEAN_WORDS:
            raise ValueError("must be a number: write 0 for off, or a threshold such as 0.1") from error
        raise


CacheThreshold = Annotated[
    float,
    WrapValidator(_reword_switch),
    Field(
        description="Skip the other blocks when the first one's change differs from the last step's by less than this fraction; 0: never."
    ),
]
CudaGraphs = Annotated[
    bool,
    Field(description="Replay the transformer's blocks as CUDA graphs, which saves their launches. Untested on a GPU."),
]


def check_cuda_graphs(cuda_graphs: bool, *, compiles: bool) -> None:
    """Raise ConfigError if blocks would be both captured and compiled."""
    if cuda_graphs and compiles:
        raise ConfigError("cuda_graphs and compile do not go together (each replaces the blocks' calls); leave out one of them")


def check_cache_threshold(cache: float) -> None:
    """Raise ConfigError unless the option `cache` is 0 or a finite number above it."""
    if not 0 <= cache < math.inf:
        raise ConfigError(f"cache {cache} is no threshold; it is 0 (none) or more, such as 0.05")
