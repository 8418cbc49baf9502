"""Weight a loss towards what a run should learn most: composition, motion, changes of light, or hard clips."""

import torch
from jaxtyping import Float
from pydantic import Field
from torch import Tensor

from aiprod_components.files.written_values import Strict


class Stress(Strict):
    """Configures which aspects the loss emphasizes; it is a recipe's `stress`. With all values at 0, nothing is emphasized."""

    # Shifts the mean logit of the sampled noise levels: more noise teaches composition, less teaches detail.
    composition: float = 0.0
    motion: float = Field(default=0, ge=0)  # extra weight of the regions that change between frames
    # Extra weight of frames whose mean value changes, as when the light changes or the camera moves.
    light: float = Field(default=0, ge=0)
    hard_clips: float = Field(default=0, ge=0)  # each clip's weight is its own error raised to this power


def weigh_changes(clean: Float[Tensor, "B C T H W"], stress: Stress) -> Float[Tensor, "B 1 T H W"]:
    """Return a loss weight for each position of the noise-free latents, higher where they differ from the previous frame.

    The weight is 1, plus a term for motion and one for light. Each term is relative to its mean over the clip.
    """
    weights = torch.ones_like(clean[:, :1])
    if clean.shape[2] == 1:
        return weights
    frame_differences = clean.diff(dim=2)
    parts = {
        "motion": frame_differences.abs().mean(dim=1, keepdim=True),
        "light": frame_differences.mean(dim=(3, 4), keepdim=True).abs().mean(dim=1, keepdim=True),
    }
    for name, change in parts.items():
        weights[:, :, 1:] += getattr(stress, name) * change / change.mean(dim=(1, 2, 3, 4), keepdim=True).clamp(min=1e-6)
    return weights
