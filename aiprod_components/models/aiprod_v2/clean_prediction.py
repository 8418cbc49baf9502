"""Compute a velocity from a backbone's prediction of the clean latents and of their variance.

A backbone that outputs the velocity must subtract each latent's noise exactly, or flat areas stay mottled. One that outputs only
clean latents (JiT, arXiv 2511.13720) must carry all texture through its blocks. With a variance, it learns from the data which
to do for each latent: at 0 the prediction replaces the noisy latent, and at a large value the noisy latent is kept.
"""

import math

import torch
from jaxtyping import Float
from torch import Tensor

INITIAL_LOG_VARIANCE = math.log(0.25)  # latents have the variance 1, and a backbone soon explains most of it
LOG_VARIANCE_RANGE = (-12.0, 4.0)  # keeps the velocity finite at the noise levels 0 and 1


def expected_velocity(
    noisy: Float[Tensor, "*S"], *, sigmas: Float[Tensor, "*#S"], mean: Float[Tensor, "*S"], log_variance: Float[Tensor, "*S"]
) -> Float[Tensor, "*S"]:
    """Return the mean of (noise - clean), given the `noisy` latents, if the clean ones are normal with this mean and variance."""
    sigmas = sigmas.float()
    signal = 1 - sigmas
    covariance = signal * log_variance.float().clamp(*LOG_VARIANCE_RANGE).exp()  # of the clean latents with the noisy ones
    return torch.addcmul(-sigmas * mean, sigmas - covariance, noisy) / torch.addcmul(sigmas.square(), signal, covariance)
