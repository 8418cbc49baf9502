"""Give a family on the meta device LoRAs that have shapes but no data.

`aiprod fit` runs such an "outline" of a model to estimate its memory without its weights.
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
        # Without its `origin` on the Hub, the file's tensors are never downloaded.
        return replace(super().lora(name), origin=None)

    def load_lora(self, file: Path) -> "Lora":
        from aiprod_components.lora.files import placeholder_lora, placeholder_tensors

        return placeholder_lora(self.read_lora(file), placeholder_tensors(file), file)
