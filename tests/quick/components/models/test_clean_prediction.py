"""A backbone that predicts clean latents and their variance gives the velocity that follows from them."""

import math
from dataclasses import replace

import pytest
import torch

from aiprod_components.models.aiprod_v2.backbone import HybridBackbone
from aiprod_components.models.aiprod_v2.clean_prediction import expected_velocity
from tests.support.components.models.backbone import CONFIG, SIZE, some_context, some_tokens
from tests.support.seeds import seeded as seeded


@pytest.mark.parametrize("sigma", [0.0, 0.2, 0.7, 1.0])
@pytest.mark.parametrize("variance", [0.01, 2.0])
def test_the_velocity_is_the_least_squares_fit_to_normal_latents(sigma, variance):
    noise, clean = torch.randn(200_000), 1.5 + math.sqrt(variance) * torch.randn(200_000)
    noisy = torch.lerp(clean, noise, sigma)
    features = torch.stack([noisy, torch.ones_like(noisy)], dim=1).double()
    fitted = features @ torch.linalg.lstsq(features, (noise - clean).double()[:, None]).solution[:, 0]
    velocity = expected_velocity(noisy, sigmas=torch.tensor([sigma]), mean=0 * noisy + 1.5, log_variance=0 * noisy + math.log(variance))
    assert (velocity - fitted).square().mean().sqrt() < 0.02  # the fit's sampling error is below 0.01


@pytest.mark.parametrize("dtype", [torch.float32, torch.float16, torch.bfloat16], ids=str)
def test_the_velocity_is_finite_for_any_prediction(dtype):
    sigmas, log_variance = torch.cartesian_prod(torch.tensor([0.0, 1e-3, 1.0]), torch.tensor([-1e4, 0.0, 1e4])).to(dtype).T
    values = torch.full_like(sigmas, 5.0)
    assert expected_velocity(values, sigmas=sigmas, mean=-values, log_variance=log_variance).isfinite().all()


@pytest.mark.parametrize("patch", [1, 2])
@pytest.mark.parametrize("grid", [(2, 3, 4), (2, 4, 3)], ids=str)
def test_a_certain_prediction_leaves_no_noise_after_the_last_step(patch, grid):
    backbone = HybridBackbone(replace(CONFIG, predicts_clean=True, patch=patch)).requires_grad_(False)
    backbone.leave.bias.fill_(0.7)
    backbone.leave_variance.bias.fill_(-100)
    tokens = replace(some_tokens(appended=24), grid=grid)
    sigmas = 0.2 + 0.8 * tokens.sigmas  # which differ within a patch too
    velocity = backbone(replace(tokens, sigmas=sigmas), some_context())
    clean = tokens.values[:, :SIZE] - sigmas[:, :SIZE, None] * velocity
    torch.testing.assert_close(clean, torch.full_like(clean, 0.7), rtol=0, atol=1e-3)  # the least variance keeps 1e-4 of a latent
