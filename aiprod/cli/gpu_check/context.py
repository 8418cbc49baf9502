"""Define the context that each GPU check receives, and the error by which a check is skipped."""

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
    def is_large(self) -> bool:
        """Whether to use large tensors. A device without CUDA gets small tensors, and a single timed run."""
        return self.device.type == "cuda"

    def random(self, *shape: int, dtype: torch.dtype = torch.bfloat16) -> Tensor:
        return torch.randn(shape, generator=torch.Generator().manual_seed(0)).to(self.device, dtype)
