"""Write stand-ins for the published weights that FVD and LPIPS need."""

import torch
from torch import Tensor, nn
from torch.jit._script import script

from aiprod_components.models.lpips import LPIPS


class Motion(nn.Module):
    """Stands for I3D, whose weights cannot be here: it answers the same call."""

    def forward(self, videos: Tensor, rescale: bool, resize: bool, return_features: bool) -> Tensor:
        assert rescale and resize and return_features
        return videos.mean(dim=(2, 3, 4)) / 255


def write_i3d(file):
    script(Motion()).save(file)
    return file


def write_alexnet(file):
    with torch.random.fork_rng():
        torch.manual_seed(0)
        weights = LPIPS().state_dict()
    torch.save({name: each for name, each in weights.items() if name.startswith("features.")}, file)
    return file
