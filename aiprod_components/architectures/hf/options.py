"""Define and validate the config options that all models built on diffusers and transformers have."""

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Annotated, ClassVar

from pydantic import Field

from aiprod_components.errors import ConfigError
from aiprod_components.families.options import (
    AUTO,
    FLOAT8,
    FLOAT8_PRODUCTS,
    GROUP_OFFLOAD,
    CacheThreshold,
    CudaGraphs,
    MemorySaving,
    Options,
    check_cache_threshold,
    check_cuda_graphs,
    describe_missing_bfloat16,
)
from aiprod_components.kernels.attention_backends import ATTENTION_DESCRIPTION, ATTENTIONS, NATIVE, check_precision
from aiprod_components.kernels.attention_backends import FLASH4 as FLASH4
from aiprod_components.kernels.attention_backends import Backend as Backend

if TYPE_CHECKING:
    import torch

# Maps each value of the option `precision` to the dtype in which the networks compute.
PRECISIONS = {
    "bfloat16": "bfloat16",
    "float32": "float32",
    FLOAT8: "bfloat16",
    FLOAT8_PRODUCTS: "bfloat16",
}

PRECISION_HELP = (
    "bfloat16, float32, float8 or float8_products. "
    "float8 stores the transformer's and the text encoder's weights in FP8, which halves their memory. "
    "float8_products also multiplies in FP8 in the transformer's blocks, on GPUs that can."
)
FILE_HELP = (
    "A single file for this part's weights: a local path, or ORG/NAME/FILE on the Hugging Face Hub. "
    "Its tensors may be named as in the model's original release. Formats: safetensors, also in scaled FP8, int8 or NVFP4."
)
REPLACEABLE_PARTS = ("transformer", "transformer_2", "text_encoder", "vae")  # the parts whose weights a single file can replace
OFFLOAD_HELP = "none or group. group keeps the transformer and the text encoder in RAM, and moves each block to the GPU when it is needed."
REFERENCE_HELP = (
    "Compute with diffusers' plain networks, to get the same frames as diffusers, bit for bit. "
    "No kernels are fused, no work is shared, and the VAE's tiles have a fixed size."
)


@dataclass(frozen=True)
class ComputeOptions(Options):
    """Options for how the networks compute. Raises ConfigError for invalid values, and for combinations that work on no device."""

    hub_options: ClassVar[tuple[str, ...]] = REPLACEABLE_PARTS  # the options whose values may name a file on the hub
    choices: ClassVar[dict[str, tuple[str, ...]]] = {
        "precision": tuple(PRECISIONS),
        "offload": ("none", GROUP_OFFLOAD),
        "tiling": (AUTO, "always", "never"),
        "attention": (AUTO, *ATTENTIONS),
    }

    precision: Annotated[str, Field(description=PRECISION_HELP)] = "bfloat16"
    offload: Annotated[str, Field(description=OFFLOAD_HELP)] = "none"
    tiling: Annotated[
        str,
        Field(description="Whether the VAE works tile by tile: always, never, or auto (to fit in memory, or to use several GPUs)."),
    ] = AUTO
    compile: Annotated[
        bool, Field(description="Compile the transformer's blocks. The first request of each kind then takes minutes longer.")
    ] = False
    attention: Annotated[str, Field(description=ATTENTION_DESCRIPTION)] = AUTO
    cache: CacheThreshold = 0.0
    transformer: Annotated[str | None, Field(description=f"{FILE_HELP} GGUF too.")] = None
    transformer_2: Annotated[str | None, Field(description="Like `transformer`, for the low-noise transformer of Wan 2.2.")] = None
    text_encoder: Annotated[str | None, Field(description=FILE_HELP)] = None
    vae: Annotated[str | None, Field(description="Like `text_encoder`: a single file for the weights of the VAE.")] = None
    reference: Annotated[bool, Field(description=REFERENCE_HELP)] = field(default=False, kw_only=True)
    cuda_graphs: CudaGraphs = field(default=False, kw_only=True)

    def __post_init__(self) -> None:
        for option, values in self.choices.items():
            if (value := getattr(self, option)) not in values:
                raise ConfigError(f"{option} {value!r} is unknown; it is one of {', '.join(values)}")
        check_cache_threshold(self.cache)
        if self.cache and self.offload == GROUP_OFFLOAD:
            # Offloading records the order of the blocks in the first pass, and each block prefetches the next one.
            raise ConfigError("cache and offload: group do not go together (blocks are fetched in their order); leave out one of them")
        if self.compile and self.offload == GROUP_OFFLOAD:
            raise ConfigError("compile and offload: group do not go together (blocks come and go between two steps); leave out one of them")
        if self.compile and self.precision == FLOAT8:
            # Compiled code reads float8 only on the GPUs that also multiply it, where float8_products is faster.
            raise ConfigError("compile and precision: float8 do not go together; leave out one of them")
        if self.cuda_graphs and self.offload == GROUP_OFFLOAD:
            raise ConfigError("cuda_graphs and offload: group do not go together (weights must stay in place); leave out one of them")
        check_cuda_graphs(self.cuda_graphs, compiles=self.compile)
        check_precision(self.attention, self.precision)

    @property
    def files(self) -> dict[str, str]:
        """The single files that replace the weights of parts."""
        return {part: getattr(self, part) for part in REPLACEABLE_PARTS if getattr(self, part) is not None}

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
        return FLOAT8_PRODUCTS if self.compile else FLOAT8

    def of_network(self, name: str) -> object:
        if name.startswith("transformer"):
            return self.precision, self.offload, self.compile, self.attention, self.cache, self.reference, self.cuda_graphs
        if name.startswith("text_encoder"):
            return self.precision, self.offload
        return self.dtype_name

    def savings(self) -> list[MemorySaving]:
        found: list[MemorySaving] = []
        # Not in the place of float32, which may be all that the GPU has: float8 computes in bfloat16.
        if self.precision == "bfloat16":
            found.append(MemorySaving("precision", self.float8, ("text_encoder", "denoiser", "denoiser_2", "refiner")))
        if self.tiling != "always":
            found.append(MemorySaving("tiling", "always", ("vae_encoder", "vae_decoder")))
        return found

    def error_without_bfloat16(self, gpu: str) -> str | None:
        if self.dtype_name != "bfloat16":
            return None
        way_out = "set precision: float32 (`aiprod fit` says whether that needs offload: group)"
        return describe_missing_bfloat16(self.precision, gpu, way_out=way_out)

    def outlined(self) -> "ComputeOptions":
        """Return the options on the meta device. Only a GPU can offload."""
        return self.changed(offload="none", compile=False, attention=NATIVE)
