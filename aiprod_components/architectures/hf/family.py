"""A family whose weights are a folder in the layout of diffusers. The libraries are imported only when a stage loads a part."""

from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING

from aiprod_components.architectures.hf.folder import describe_part
from aiprod_components.architectures.hf.options import ComputeOptions
from aiprod_components.errors import CheckpointError
from aiprod_components.families.base import Family
from aiprod_components.families.components import Description

if TYPE_CHECKING:
    from torch import Tensor

PACKAGES = ("diffusers", "transformers", "peft", "accelerate")  # of the extra


@dataclass(frozen=True, kw_only=True)
class FolderFamily(Family):
    options: ComputeOptions

    @property
    def folder(self) -> Path:
        assert self.weights is not None, "this family always has a folder"
        return self.weights

    def part(self, name: str) -> Path:
        """Return the folder of a part."""
        return self.replaced.get(name, self.folder) / name

    def file_of(self, name: str, folder: Path) -> Path:
        return folder / name / "config.json"

    def describe(self, name: str, folder: Path | None) -> Description:
        assert folder is not None, "this family always has a folder"
        return Description(*describe_part(folder / name))

    def lora_factors(self, name: str) -> "dict[str, Tensor]":
        """Read the factors of a LoRA as diffusers loads them."""
        raise NotImplementedError


def is_installed(package: str) -> bool:
    return find_spec(package) is not None


def check_packages(needed_by: str) -> None:
    """Raise CheckpointError when a package of the extra is missing."""
    if missing := next((package for package in PACKAGES if not is_installed(package)), None):
        raise CheckpointError(f"{needed_by} needs {missing}; install it with: pip install 'aiprod[ltx2]'")
