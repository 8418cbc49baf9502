"""Load LoRAs as placeholders, whose tensors have shapes but no data.

`aiprod fit` estimates a model's memory without its weights, by running it on PyTorch's meta device. Such a model is called
an "outline", and it needs LoRAs without data too.
"""

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from aiprod_components.families.base import Family
from aiprod_components.lora.description import LoraFile

if TYPE_CHECKING:
    from aiprod_components.lora.files import Lora


class OutlinedLoras(Family):
    """A family that builds LoRAs from their files' headers, so that no tensor is downloaded or read."""

    def lora(self, name: str) -> LoraFile:
        # `origin` says where on the Hub the file comes from. Removing it keeps the file's tensors from being downloaded.
        return replace(super().lora(name), origin=None)

    def load_lora(self, file: Path) -> "Lora":
        from aiprod_components.lora.files import placeholder_lora, placeholder_tensors

        return placeholder_lora(self.read_lora(file), placeholder_tensors(file), file)
