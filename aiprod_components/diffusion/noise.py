"""Draw seeded noise that is the same on every device."""

import hashlib

import torch
from jaxtyping import Float
from torch import Tensor


def draw_noise(shape: tuple[int, ...], *, seed: int, purpose: str) -> Float[Tensor, "..."]:
    """Draw standard normal noise in float32 on the CPU. Each `purpose` gives independent noise for the same seed."""
    digest = hashlib.sha256(f"{purpose}:{seed}".encode()).digest()
    generator = torch.Generator().manual_seed(int.from_bytes(digest[:8], "little"))
    return torch.randn(shape, generator=generator)
