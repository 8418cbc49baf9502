"""Train a network on its own sampling trajectory, in which each step starts from the result of the one before.

Trained only on noised true clips, a network never sees the errors of its own steps. Where a reference video determines the clip,
the true clip can be the target of every step.
"""

from collections.abc import Callable, Sequence
from itertools import pairwise

import torch
from jaxtyping import Float
from torch import Tensor

MIN_WEIGHTED_SIGMA = 0.3  # errors are weighted by 1 / sigma², with sigma clamped to at least this

Predict = Callable[[Tensor, Tensor], Tensor]  # returns the velocity for noisy latents and their noise levels


def trajectory_loss(
    predict: Predict,
    clean: Float[Tensor, "B C T H W"],
    noise: Float[Tensor, "B C T H W"],
    is_generated: Float[Tensor, "B 1 T H W"],
    sigmas: Sequence[float],
) -> tuple[Float[Tensor, ""], Float[Tensor, "B C T H W"]]:
    """Run an Euler sampler through `sigmas`, and return the loss and the final latents.

    At each step, the loss compares the predicted clean latents with the true ones, `clean`. `is_generated` is 1 for frames
    that are generated, and 0 for frames that are given.
    """
    x = torch.where(is_generated > 0, noise, clean)
    errors = list[Tensor]()
    for sigma, next_sigma in pairwise(sigmas):
        velocity = predict(x, is_generated * sigma)
        residual = (x - sigma * velocity - clean) * is_generated
        errors.append(residual.square().mean() / max(sigma, MIN_WEIGHTED_SIGMA) ** 2)
        x = x + is_generated * (next_sigma - sigma) * velocity.detach()
    return torch.stack(errors).mean(), x
