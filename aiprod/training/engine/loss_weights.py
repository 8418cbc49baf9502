"""Weight a loss towards what a run should learn most: composition, motion, changes of light, or hard clips."""

import torch
from jaxtyping import Float
from pydantic import Field
from torch import Tensor

from aiprod_components.files.written_values import Strict


class Stress(Strict):
    """Configures what counts more in the loss; 0 treats everything alike."""

    composition: float = 0.0  # added to the mean log-odds of noise levels: more noise teaches composition, less teaches detail
    motion: float = Field(default=0, ge=0)  # extra weight of the regions that change between frames
    light: float = Field(default=0, ge=0)  # extra weight of frames whose average changes, by light or camera
    hard_clips: float = Field(default=0, ge=0)  # each clip's weight is its own error raised to this power


def weigh_changes(clean: Float[Tensor, "B C T H W"], stress: Stress) -> Float[Tensor, "B 1 T H W"]:
    """Return how much each latent counts by what changes since the frame before, relative to the clip's average."""
    weights = torch.ones_like(clean[:, :1])
    if clean.shape[2] == 1:
        return weights
    steps = clean.diff(dim=2)
    parts = {"motion": steps.abs().mean(dim=1, keepdim=True), "light": steps.mean(dim=(3, 4), keepdim=True).abs().mean(dim=1, keepdim=True)}
    for name, change in parts.items():
        weights[:, :, 1:] += getattr(stress, name) * change / change.mean(dim=(1, 2, 3, 4), keepdim=True).clamp(min=1e-6)
    return weights
