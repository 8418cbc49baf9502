"""Define the context that each check of `aiprod doctor --gpu` receives, and the error that a check raises to be skipped."""

from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import torch
from torch import Tensor


class CannotRunError(Exception):
    """This machine lacks what a check needs."""


@dataclass(frozen=True)
class CheckContext:
    """Gives a check its device, the number of GPUs that it may use, and a temporary folder."""

    device: torch.device
    num_gpus: int
    folder: Path
    cleanup: ExitStack  # callbacks that run when the check ends

    @property
    def at_full_size(self) -> bool:
        """Whether checks should use large tensors. Without CUDA they use small tensors, and time only a single run."""
        return self.device.type == "cuda"

    def random(self, *shape: int, dtype: torch.dtype = torch.bfloat16) -> Tensor:
        """Return normally distributed values on the device. The seed is fixed, so equal shapes get equal values."""
        return torch.randn(shape, generator=torch.Generator().manual_seed(0)).to(self.device, dtype)
