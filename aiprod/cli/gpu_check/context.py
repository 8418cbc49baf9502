"""Describe where a check runs, and the error of one that cannot run there."""

from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import torch
from torch import Tensor


class CannotRunError(Exception):
    """This machine lacks what a check needs."""


@dataclass(frozen=True)
class Place:
    """Says where a check runs, and how many `cards` may share its work. A device without CUDA gets small sizes, and one timed run."""

    device: torch.device
    cards: int
    folder: Path
    held: ExitStack

    @property
    def is_large(self) -> bool:
        return self.device.type == "cuda"

    def random(self, *shape: int, dtype: torch.dtype = torch.bfloat16) -> Tensor:
        return torch.randn(shape, generator=torch.Generator().manual_seed(0)).to(self.device, dtype)
