"""The hybrid backbone: noise levels per token, appended tokens, relative positions."""

from dataclasses import replace

import pytest
import torch

from aiprod_components.models.aiprod_v2.backbone import HybridBackbone, Prompt
from tests.support.components.models.backbone import CONFIG, SIZE, some_context, some_tokens
from tests.support.components.models.untrained import randomized
from tests.support.seeds import seeded as seeded


@pytest.fixture(scope="module")
def backbone() -> HybridBackbone:
    torch.manual_seed(0)
    return randomized(HybridBackbone(CONFIG), std=0.15)


def test_appended_tokens_get_no_prediction(backbone: HybridBackbone):
    assert backbone(some_tokens(), some_context()).shape == (2, SIZE, 4)
    assert backbone(some_tokens(appended=7), some_context()).shape == (2, SIZE, 4)


def test_appended_tokens_influence_the_grid(backbone: HybridBackbone):
    tokens = some_tokens(appended=3)
    changed = replace(tokens, values=torch.cat([tokens.values[:, :SIZE], tokens.values[:, SIZE:] + 1], dim=1))
    assert not torch.allclose(backbone(tokens, some_context()), backbone(changed, some_context()))


def test_a_token_s_noise_level_affects_that_token_most(backbone: HybridBackbone):
    tokens = some_tokens()
    one_cleaner = tokens.sigmas.clone()
    one_cleaner[:, 5] = 0
    before, after = backbone(tokens, some_context()), backbone(replace(tokens, sigmas=one_cleaner), some_context())
    assert (before - after).abs().amax(dim=(0, 2)).argmax() == 5


def test_padding_of_a_prompt_is_ignored(backbone: HybridBackbone):
    context = some_context()
    embeds = context.prompt_embeds.clone()
    embeds[1, 3:] = 100.0
    torch.testing.assert_close(backbone(some_tokens(), context), backbone(some_tokens(), replace(context, prompt_embeds=embeds)))


def test_only_relative_positions_matter(backbone: HybridBackbone):
    tokens = some_tokens()
    moved = replace(tokens, positions=tokens.positions + torch.tensor([0.37, 11.5, -3.25]))
    torch.testing.assert_close(backbone(tokens, some_context()), backbone(moved, some_context()), rtol=1e-3, atol=1e-4)
    stretched = replace(tokens, positions=tokens.positions * 1.5)
    assert not torch.allclose(backbone(tokens, some_context()), backbone(stretched, some_context()), atol=1e-3)


def test_the_skip_around_a_block_is_weighted(backbone: HybridBackbone):
    block = HybridBackbone(CONFIG).attention_blocks[0]
    for parameter in block.parameters():
        torch.nn.init.zeros_(parameter)
    x = torch.randn(1, 4, 48)
    rope = backbone.rotary(torch.rand(1, 4, 3))
    out = block(x, torch.zeros(1, 4, 6, 48), rope, Prompt(torch.zeros(1, 2, 48), torch.ones(1, 2, dtype=torch.bool)), None)
    torch.testing.assert_close(out, 0.9 * x)


def test_an_untrained_backbone_predicts_zero():
    torch.testing.assert_close(HybridBackbone(CONFIG)(some_tokens(), some_context()), torch.zeros(2, SIZE, 4))
