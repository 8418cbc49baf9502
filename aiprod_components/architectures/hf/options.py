"""The options of models on diffusers and transformers."""

from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated, ClassVar

from pydantic import Field

from aiprod_components.errors import ConfigError
from aiprod_components.families.options import AUTO, FLOAT8, GROUP, PRODUCTS, Options, Saving

if TYPE_CHECKING:
    import torch

PRECISIONS = {"bfloat16": "bfloat16", "float32": "float32", FLOAT8: "bfloat16", PRODUCTS: "bfloat16"}  # option -> the dtype of computation

PRECISION = (
    "bfloat16, float32; float8 halves the memory of the transformer's and the text encoder's weights; float8_products also multiplies "
    "them so in the transformer's blocks, on cards that can."
)
FILE = "A single file in the place of this part's weights, here or as ORG/NAME/FILE: safetensors in the original names, or scaled float8."
REPLACEABLE = ("transformer", "transformer_2", "text_encoder")
OFFLOAD = "none; group keeps the transformer and the text encoder in main memory, and moves each block to the GPU when it is needed."


@dataclass(frozen=True)
class ComputeOptions(Options):
    """How the networks are computed."""

    on_the_hub: ClassVar[tuple[str, ...]] = REPLACEABLE
    choices: ClassVar[dict[str, tuple[str, ...]]] = {
        "precision": tuple(PRECISIONS),
        "offload": ("none", GROUP),
        "tiling": (AUTO, "always", "never"),
    }

    precision: Annotated[str, Field(description=PRECISION)] = "bfloat16"
    offload: Annotated[str, Field(description=OFFLOAD)] = "none"
    tiling: Annotated[str, Field(description="Whether the VAE works tile by tile: always, never, or auto for large videos.")] = AUTO
    transformer: Annotated[str | None, Field(description=f"{FILE} GGUF too.")] = None
    transformer_2: Annotated[str | None, Field(description="The same for the low-noise transformer of Wan 2.2.")] = None
    text_encoder: Annotated[str | None, Field(description=FILE)] = None

    def __post_init__(self) -> None:
        for option, values in self.choices.items():
            if (value := getattr(self, option)) not in values:
                raise ConfigError(f"{option} {value!r} is unknown; it is one of {', '.join(values)}")

    @property
    def files(self) -> dict[str, str]:
        """The single files that replace the weights of parts."""
        return {part: file for part in REPLACEABLE if (file := getattr(self, part)) is not None}

    @property
    def dtype_name(self) -> str:
        return PRECISIONS[self.precision]

    @property
    def dtype(self) -> "torch.dtype":
        """The dtype of computation."""
        import torch

        return getattr(torch, self.dtype_name)

    @property
    def float8(self) -> str:
        """The precision in float8 that goes with the other options."""
        return FLOAT8

    def savings(self) -> list[Saving]:
        narrower = (
            [] if self.precision in (FLOAT8, PRODUCTS) else [Saving("precision", self.float8, ("text_encoder", "denoiser", "refiner"))]
        )
        return narrower + ([] if self.tiling == "always" else [Saving("tiling", "always", ("vae_encoder", "vae_decoder"))])

    def outlined(self) -> "ComputeOptions":
        """Return the options on the meta device. Only a GPU can offload, and without one float8 products widen whole weights."""
        return self.changed(offload="none", precision=FLOAT8 if self.precision == PRODUCTS else self.precision)
