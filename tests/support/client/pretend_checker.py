"""The checker of `aiprod doctor --gpu` on the simulated device, with stand-ins for attention packages and for CUDA's offloading.

diffusers' own hooks move the weights between host and device, so a block that computes while it is away fails. Streams are left out.
"""

from contextlib import ExitStack
from pathlib import Path

import pytest
import torch
from torch import Tensor, nn

from aiprod.cli.gpu_check.checks import Checker
from tests.support.pretend_attention import pretend_backends
from tests.support.pretend_offloading import without_cuda

DATA = Tensor.data


class Equipped(Checker):
    def __init__(self, folder: Path, gpu: int) -> None:
        super().__init__(folder, gpu)
        self._held = ExitStack()
        self._held.enter_context(pretend_backends())
        without_cuda(patch := pytest.MonkeyPatch())
        patch.setattr(Tensor, "data", property(DATA.__get__, _set_data))


def _set_data(tensor: Tensor, data: Tensor) -> None:
    """Let `tensor.data = ...` change the device, as it does with a GPU. The simulated device's tensors are of another class."""
    if tensor.is_cpu and data.is_cpu:
        DATA.__set__(tensor, data)
    else:
        with torch.inference_mode(False):
            moved = nn.Parameter(data.clone(), requires_grad=False) if isinstance(tensor, nn.Parameter) else data.clone()
            torch.utils.swap_tensors(tensor, moved)
