"""Smooth the seams between the blocks of a linear code (`linear_code.py`), as the deblocking filter of a video codec does.

A denoiser's latents have errors, so neighbouring blocks do not quite fit. The restorer has learnt only from true latents.
"""

from jaxtyping import Float
from torch import Tensor

# The fractions of a seam by which the pixels on each side move towards the other side, the nearest first. They were chosen on film:
# with them, generated videos step about as much between blocks as within them.
SHIFTS = (0.28, 0.18, 0.09)


def seams(frames: Float[Tensor, "B 3 T H W"], *, side: int) -> Float[Tensor, "B 3 T H borders"]:
    """Return by how much each step between two columns of blocks exceeds the mean of the steps beside it. W is above `side`."""
    before, across, after = frames[..., side - 2 :].unfold(4, 4, side).diff().unbind(-1)
    return across - (before + after) / 2


def deblock_(frames: Float[Tensor, "B 3 T H W"], *, side: int) -> None:
    """Spread the seams between blocks of `side` pixels over the pixels around them, in place."""
    for lines in (frames, frames.transpose(3, 4)):
        if lines.shape[4] > side:
            found = seams(lines, side=side)
            for distance, shift in enumerate(SHIFTS):
                lines[..., side - 1 - distance : -side : side].add_(found, alpha=shift)
                lines[..., side + distance :: side].sub_(found, alpha=shift)
