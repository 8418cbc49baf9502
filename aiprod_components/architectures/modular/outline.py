"""Build a diffusers modular pipeline on the meta device, from its configs alone.

A rehearsal runs this "outline" of the model to count its work and memory, without downloading weights.
"""

from pathlib import Path
from typing import Any

from torch import nn

from aiprod_components.architectures.hf.outline import as_quantized
from aiprod_components.architectures.hf.weights.conversion import Conversion
from aiprod_components.architectures.modular.family import ModularFamily
from aiprod_components.families.base import Family
from aiprod_components.families.outlined import OutlinedLoras
from aiprod_components.lora.files import Lora

# The text encoder is a vision-language model. These arguments of it carry images and videos for its vision tower.
VISION_ARGUMENTS = ("pixel_values", "image_grid_thw", "pixel_values_videos", "video_grid_thw", "mm_token_type_ids")


class OutlinedModular(OutlinedLoras, ModularFamily):
    """A family whose networks and LoRAs are outlines: they have the real shapes, but no data."""

    def load(self, name: str, *, used_submodule: str | None = None, conversion: Conversion | None = None) -> nn.Module:
        # If the real network stays quantized, make the outline count as having the quantized size.
        network: Any = as_quantized(self.outline(name), self.quantized_bytes(name))
        if name == "text_encoder":
            network.base_model.register_forward_pre_hook(_drop_vision_arguments, with_kwargs=True)
        return network

    def load_lora(self, file: Path) -> Lora:
        return self._lora_reader.outline(file)


def outline(family: ModularFamily) -> Family:
    """Return a copy of the family that loads outlines instead of weights."""
    return family.recast(OutlinedModular, options=family.options.outlined())


def _drop_vision_arguments(_: nn.Module, args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[tuple[Any, ...], dict[str, Any]]:
    """Drop the image arguments, so that the text encoder treats image tokens as text and skips its small vision tower.

    The vision tower reads sizes from tensor values, which the meta device lacks. The image tokens still count as work.
    """
    return args, {name: value for name, value in kwargs.items() if name not in VISION_ARGUMENTS}
