"""Let a network learn in the steps that a request takes, each from where the one before led.

At noise levels of true clips, a network never sees what its own steps leave wrong. Where a reference determines the clip, each step can
be told the true one.
"""

from collections.abc import Callable, Sequence
from itertools import pairwise

import torch
from jaxtyping import Float
from torch import Tensor

SHARPEST = 0.3  # noise level below which an error weighs no more than there

Predict = Callable[[Tensor, Tensor], Tensor]  # noisy latents, noise levels -> velocity


def learn_steps(
    predict: Predict,
    clean: Float[Tensor, "B C T H W"],
    noise: Float[Tensor, "B C T H W"],
    free: Float[Tensor, "B 1 T H W"],
    sigmas: Sequence[float],
) -> tuple[Float[Tensor, ""], Float[Tensor, "B C T H W"]]:
    """Return the mean error of the clean latents that each step sees, and where the last one leads. `free` is 0 where frames are given."""
    x, errors = torch.where(free > 0, noise, clean), list[Tensor]()
    for sigma, following in pairwise(sigmas):
        velocity = predict(x, free * sigma)
        missed = (x - sigma * velocity - clean) * free
        errors.append(missed.square().mean() / max(sigma, SHARPEST) ** 2)
        x = x + free * (following - sigma) * velocity.detach()
    return torch.stack(errors).mean(), x
