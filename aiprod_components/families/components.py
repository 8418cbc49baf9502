"""Describe and load the networks of our own models.

The model's folder has two files for each network: NAME.safetensors (the weights) and NAME.json (the config).
The methods below take NAME as `name`. If their `folder` is None, the network gets random weights.
"""

from collections.abc import Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from aiprod_components.errors import CheckpointError
from aiprod_components.files.presence import is_file
from aiprod_components.lora.description import Shapes
from aiprod_components.models.configs import read_config, shapes_in

if TYPE_CHECKING:
    from torch import nn

    from aiprod_components.models.checkpoint import SelectLayers


class NetworkDescription(NamedTuple):
    """A network's config and the shapes of its weights. For a network with random weights, `shapes` is empty."""

    config: Mapping[str, Any]
    shapes: Shapes


@dataclass(frozen=True)
class Component:
    """One network of a family.

    `config_class` is the dataclass that NAME.json is read into. A network with random weights has no such file, and is
    built from `config` instead. If `config` is None, the network can only be loaded from a folder.
    """

    config_class: Any
    config: Any = None

    def exists(self, name: str, folder: Path | None) -> bool:
        """Return whether the folder has the network's weights. Without a folder, return whether it can get random weights."""
        return (self.config is not None) if folder is None else is_file(folder / f"{name}.safetensors")

    def describe(self, name: str, folder: Path | None) -> NetworkDescription:
        """Read config and shapes. Raises CheckpointError when they are missing or damaged."""
        if folder is None:
            return NetworkDescription({} if self.config is None else asdict(self.config), {})
        return NetworkDescription(asdict(self._config_in(name, folder)), shapes_in(folder / f"{name}.safetensors"))

    def load(self, name: str, folder: Path | None, *, bfloat16_layers: "SelectLayers | None" = None) -> "nn.Module":
        """Load the network for inference. `bfloat16_layers` selects the layers that are cast to BF16 while they are read.

        Raises CheckpointError naming the file and the fix.
        """
        from aiprod_components.models.aiprod_v2.builder import load_network, random_network

        if folder is not None:
            return load_network(self.config_class, folder / name, bfloat16_layers=bfloat16_layers)
        if self.config is None:
            raise CheckpointError(f"the family has no random form of {name}; name a folder of weights")
        return random_network(self.config)

    def outline(self, name: str, folder: Path | None) -> "nn.Module":
        """Build the network on the meta device."""
        import torch

        from aiprod_components.models.aiprod_v2.builder import NETWORKS

        config = self.config if folder is None else self._config_in(name, folder)
        with torch.device("meta"):
            return NETWORKS[config.network](config).eval().requires_grad_(False)

    def _config_in(self, name: str, folder: Path) -> Any:
        return read_config(self.config_class, folder / f"{name}.json")
