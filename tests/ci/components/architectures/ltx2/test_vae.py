"""LTX-2's VAE with its channels last, as a GPU runs it, beside diffusers' own."""

import pytest
import torch

from aiprod_components.architectures import make_family
from aiprod_components.architectures.ltx2.vae import CAUSAL_CONVOLUTION_CLASS, put_channels_last


@pytest.mark.parametrize("version", ["2.0", "2.3"])  # which pad by reflection, and with zeros
@torch.inference_mode()
def test_channels_last_give_diffusers_frames_and_latents(version, folder_of):
    family = make_family("ltx2", weights=str(folder_of(version)), precision="float32")
    plain, tuned = family.load("vae"), put_channels_last(family.load("vae"))
    assert CAUSAL_CONVOLUTION_CLASS not in {type(layer).__name__ for layer in tuned.modules()}
    frames = torch.rand(1, 3, 9, 64, 96, generator=torch.Generator().manual_seed(0))
    latents = plain.encode(frames).latent_dist.mode()
    pairs = [(tuned.encode(frames).latent_dist.mode(), latents), (tuned.decode(latents).sample, plain.decode(latents).sample)]
    assert all((own - expected).norm() < 1e-5 * expected.norm() for own, expected in pairs)  # sums in float32 differ by their order
