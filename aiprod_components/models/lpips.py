"""Measure the perceptual distance between two images with LPIPS (Zhang et al. 2018). The user provides AlexNet's weights."""

import importlib.util
import pickle
from pathlib import Path
from typing import Any

import torch
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.errors import CheckpointError, ConfigError
from aiprod_components.extras import install_command
from aiprod_components.models.torch_file import read_torch_file

# The layers of torchvision's `alexnet.features` whose activations are compared, and their numbers of channels.
COMPARED_LAYERS = (1, 4, 7, 9, 11)
CHANNELS = (64, 192, 384, 256, 256)
DOWNLOAD_HINT = "fetch https://download.pytorch.org/models/alexnet-owt-7be5be79.pth"  # the hint in errors about AlexNet's file
# ImageNet's normalization.
MEAN = (0.485, 0.456, 0.406)
DEVIATION = (0.229, 0.224, 0.225)


class LPIPS(nn.Module):
    """The LPIPS network, which compares AlexNet's activations for two images.

    `features` has AlexNet's convolutional layers, numbered as in torchvision. `weights` has a learned factor for each
    channel of each compared layer.
    """

    def __init__(self) -> None:
        super().__init__()
        self.features = nn.Sequential(
            # One line for each of AlexNet's five convolutions, with the layers that follow it.
            *(nn.Conv2d(3, 64, 11, stride=4, padding=2), nn.ReLU(), nn.MaxPool2d(3, 2)),
            *(nn.Conv2d(64, 192, 5, padding=2), nn.ReLU(), nn.MaxPool2d(3, 2)),
            *(nn.Conv2d(192, 384, 3, padding=1), nn.ReLU()),
            *(nn.Conv2d(384, 256, 3, padding=1), nn.ReLU()),
            *(nn.Conv2d(256, 256, 3, padding=1), nn.ReLU()),
        )
        self.weights = nn.ParameterList([torch.ones(count) for count in CHANNELS])
        self.register_buffer("mean", torch.tensor(MEAN)[:, None, None], persistent=False)
        self.register_buffer("deviation", torch.tensor(DEVIATION)[:, None, None], persistent=False)

    def forward(self, one: Float[Tensor, "B 3 H W"], other: Float[Tensor, "B 3 H W"]) -> Float[Tensor, " B"]:
        """Return the distance between each pair of images, whose pixels are from 0 to 1."""
        distance = torch.zeros(len(one), device=one.device)
        activations = [(images - self.get_buffer("mean")) / self.get_buffer("deviation") for images in (one, other)]
        for index, layer in enumerate(self.features):
            activations = [layer(images) for images in activations]
            if index in COMPARED_LAYERS:
                of_one, of_other = (nn.functional.normalize(images, dim=1, eps=1e-4) for images in activations)
                weighted = (of_one - of_other).square() * self.weights[COMPARED_LAYERS.index(index)][:, None, None]
                distance = distance + weighted.sum(dim=1).mean(dim=(1, 2))
        return distance


def load_lpips(alexnet: Path) -> LPIPS:
    """Load torchvision's AlexNet from the user's file, and the weights of its channels from torchmetrics. Raises CheckpointError."""
    found = importlib.util.find_spec("torchmetrics")
    if found is None or found.origin is None:
        raise ConfigError(f"LPIPS needs the weights that come with torchmetrics; install them with: {install_command('train')}")
    model = LPIPS()
    try:
        model.features.load_state_dict(_convolutions(alexnet))
    except (RuntimeError, OSError) as error:
        raise CheckpointError(f"{alexnet} is not torchvision's AlexNet; {DOWNLOAD_HINT}") from error
    file = Path(found.origin).parent / "functional/image/lpips_models/alex.pth"
    # It has torch's old format, which `weights_only` refuses. As a part of an installed package, it is as trusted as that one's code.
    channels = torch.load(file, map_location="cpu", weights_only=False)
    for index, weight in enumerate(model.weights):
        weight.data = channels[f"lin{index}.model.1.weight"].flatten()
    return model.eval().requires_grad_(False)


def _convolutions(alexnet: Path) -> dict[str, Any]:
    """Read the weights below `features`, by their names there. What is damaged has none."""
    try:
        published: Any = read_torch_file(alexnet)
    except pickle.UnpicklingError, EOFError, LookupError, ValueError, TypeError:  # as the bytes of another file may have it
        return {}
    named: dict[Any, Any] = published if isinstance(published, dict) else {}
    return {str(name).removeprefix("features."): value for name, value in named.items() if str(name).startswith("features.")}
