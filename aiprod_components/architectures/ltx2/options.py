"""Define the config options that LTX-2 has in addition to those of all diffusers models."""

from dataclasses import dataclass
from typing import Annotated, ClassVar

from pydantic import Field

from aiprod_components.architectures.hf.options import ComputeOptions

VARIANTS = ("dev", "distilled")  # the guided model, and the few-step model


@dataclass(frozen=True)
class LTX2Options(ComputeOptions):
    """The options of an LTX-2 model. `hub_options` lists those whose values may name something on the Hugging Face Hub."""

    hub_options: ClassVar[tuple[str, ...]] = (*ComputeOptions.hub_options, "upsampler", "distilled_lora")

    variant: Annotated[str | None, Field(description="dev (guided) or distilled; by default the checkpoint tells.")] = None
    upsampler: Annotated[
        str | None, Field(description="A folder with latent_upsampler, here or as ORG/NAME, where the weights have none.")
    ] = None
    distilled_lora: Annotated[str | None, Field(description="The file of the distilled LoRA, here or as ORG/NAME/FILE.")] = None
