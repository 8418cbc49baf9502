"""A small backbone and its inputs."""

import torch

from aiprod_components.models.aiprod_v2.backbone import BackboneConfig, Context, Tokens

CONFIG = BackboneConfig(latent_channels=4, width=48, heads=4, attention_blocks=2, convolution_blocks=1, text_width=16)
GRID = (2, 3, 4)
SIZE = 24


def some_tokens(*, appended: int = 0) -> Tokens:
    generator = torch.Generator().manual_seed(1)
    count = SIZE + appended
    return Tokens(
        values=torch.randn(2, count, 4, generator=generator),
        sigmas=torch.rand(2, count, generator=generator),
        positions=torch.rand(2, count, 3, generator=generator) * torch.tensor([2.0, 64.0, 64.0]),
        grid=GRID,
    )


def some_context() -> Context:
    generator = torch.Generator().manual_seed(2)
    return Context(
        prompt_embeds=torch.randn(2, 5, 16, generator=generator),
        mask=torch.tensor([[True] * 5, [True] * 3 + [False] * 2]),
        size=torch.tensor([[48.0, 64.0, 16.0]] * 2),
    )
