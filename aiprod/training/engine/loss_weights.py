"""Weight a loss towards what a run should learn most: composition, motion, changes of light, or hard clips."""

import torch
from jaxtyping import Float
from pydantic import Field
from torch import Tensor

from aiprod_components.files.written_values import Strict


class LossEmphasis(Strict):
    """Configures which aspects the loss emphasizes; it is a recipe's `stress`. With all values at 0, nothing is emphasized."""

    # Training draws noise levels from a logit-normal distribution, and this value is added to its mean.
    # A positive value gives more noise, which teaches composition. A negative value gives less noise, which teaches detail.
    composition: float = 0.0
    motion: float = Field(default=0, ge=0)  # extra weight of the regions that change between frames
    # Extra weight of frames whose mean value changes, as when the light changes or the camera moves.
    light: float = Field(default=0, ge=0)
    hard_clips: float = Field(default=0, ge=0)  # each clip's weight is its own error raised to this power


def weigh_changes(clean: Float[Tensor, "B C T H W"], stress: LossEmphasis) -> Float[Tensor, "B 1 T H W"]:
    """Return a loss weight for each position of the noise-free latents, higher where they differ from the previous frame.

    The weight is 1, plus a term for motion and a term for light. Each term is a measure of change, divided by its mean
    over the clip. With `stress.motion` at 0.5, the motion term is 1 where a position changes twice as much as the mean.
    """
    weights = torch.ones_like(clean[:, :1])
    if clean.shape[2] == 1:
        return weights
    frame_differences = clean.diff(dim=2)
    changes = {  # the keys are fields of `LossEmphasis`
        "motion": frame_differences.abs().mean(dim=1, keepdim=True),
        "light": frame_differences.mean(dim=(3, 4), keepdim=True).abs().mean(dim=1, keepdim=True),
    }
    for name, change in changes.items():
        weights[:, :, 1:] += getattr(stress, name) * change / change.mean(dim=(1, 2, 3, 4), keepdim=True).clamp(min=1e-6)
    return weights
