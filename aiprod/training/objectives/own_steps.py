"""Train a network on its own sampling trajectory, in which each step starts from the result of the one before.

In ordinary training, the network's input is a real clip with added noise. In sampling, the input also has the errors of
the earlier steps, and the network has never seen such errors.

So this loss runs the sampler, and compares each step's prediction with the real clip. That is valid only if there is one
right result, as when a reference video determines the clip.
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
        residual = (x - sigma * velocity - clean) * is_generated  # x - sigma * velocity is the predicted clean latents
        errors.append(residual.square().mean() / max(sigma, MIN_WEIGHTED_SIGMA) ** 2)
        x = x + is_generated * (next_sigma - sigma) * velocity.detach()  # no gradient flows from one step to the one before
    return torch.stack(errors).mean(), x
