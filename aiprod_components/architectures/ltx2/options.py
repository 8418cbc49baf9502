"""Define the config options that LTX-2 has in addition to those of all diffusers models."""

from dataclasses import dataclass
from typing import Annotated, ClassVar

from pydantic import Field

from aiprod_components.architectures.hf.options import ComputeOptions

VARIANTS = ("dev", "distilled")  # the guided model, and the few-step model


@dataclass(frozen=True)
class LTX2Options(ComputeOptions):
    """The options of an LTX-2 model."""

    # The options whose value may be a name on the Hugging Face Hub instead of a local path.
    hub_options: ClassVar[tuple[str, ...]] = (*ComputeOptions.hub_options, "upsampler", "distilled_lora")

    variant: Annotated[
        str | None, Field(description="dev (guided) or distilled (few steps). By default it is detected from the checkpoint.")
    ] = None
    upsampler: Annotated[
        str | None,
        Field(description="For weights without an upsampler: a folder with latent_upsampler, as a local path or as ORG/NAME on the Hub."),
    ] = None
    distilled_lora: Annotated[
        str | None, Field(description="The file of the distilled LoRA, as a local path or as ORG/NAME/FILE on the Hub.")
    ] = None
