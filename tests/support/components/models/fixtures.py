"""A small VideoVAE whose weights are all random, so that a mistake in any layer shows."""

import pytest
import torch

from aiprod_components.models.aiprod_v2.video_vae import VideoVAE, VideoVAEConfig
from tests.support.components.models.untrained import randomized

CONFIG = VideoVAEConfig(widths=(8, 16, 16, 16), latent_channels=8, attention_heads=2, attention_window=3)


@pytest.fixture(scope="session")
def vae() -> VideoVAE:
    torch.manual_seed(0)
    return randomized(VideoVAE(CONFIG), std=0.1)
