"""The backbone of a new model: its stem and head, its pooled text and its absolute positions."""

from dataclasses import replace

import pytest
import torch
from einops import rearrange

from aiprod_components.models.aiprod_v2.backbone import HybridBackbone
from aiprod_components.models.aiprod_v2.image_layers import ImageLayers
from aiprod_components.models.aiprod_v2.linear_code import LinearCode
from aiprod_components.models.aiprod_v2.recomputation import recompute_blocks
from tests.support.components.models.backbone import CONFIG, SIZE, some_context, some_tokens
from tests.support.components.models.untrained import randomized
from tests.support.seeds import seeded as seeded

NEW = replace(CONFIG, pooled_text=True, absolute_positions=True, image_layers=True, predicts_clean=True)


def drawn(config):
    torch.manual_seed(0)
    backbone = randomized(HybridBackbone(config), std=0.05)
    for buffer in backbone.image.buffers() if config.image_layers else ():
        buffer.normal_(std=0.3)
    return backbone


def test_a_channel_of_the_code_shows_in_the_cell_where_its_pixels_lie():
    block = torch.zeros(4, 16, 16, 3)
    block[2:, 4:6, 14:16, 1] = 0.5  # green, in the later frames, the cell of row 1 and column 3, and its upper right pixel
    code, layers = LinearCode(1, time=4, space=16), ImageLayers(1, embedding_width=8)
    code.basis.copy_(block.view(-1, 1))
    layers.set_code(code)
    cells = rearrange(layers.to_cells, "1 (y x t i j c) -> y x t i j c", y=4, x=4, t=2, i=2, j=2)
    assert cells.nonzero().tolist() == [[1, 3, 1, 0, 1, 1]]
    torch.testing.assert_close(layers.to_cells @ layers.to_latents, torch.ones(1, 1))


def test_all_channels_show_equally_whatever_their_scale_in_the_code():
    blocks = torch.zeros(4, 16, 16, 3, 2)
    blocks[..., 0, 0], blocks[..., 1, 1] = 0.1, 5.0
    code, layers = LinearCode(2, time=4, space=16), ImageLayers(2, embedding_width=8)
    code.basis.copy_(blocks.view(-1, 2))
    layers.set_code(code)
    torch.testing.assert_close(*layers.to_cells.norm(dim=1))


@pytest.mark.parametrize("patch", [1, 2])
@pytest.mark.parametrize("grid", [(2, 3, 4), (2, 4, 3)], ids=str)
@pytest.mark.parametrize("group", [4, 12, 24])
def test_sharing_noise_levels_among_tokens_does_not_change_the_velocity(patch, grid, group):
    backbone, tokens = drawn(replace(NEW, patch=patch)), replace(some_tokens(appended=24), grid=grid)
    tokens = replace(tokens, sigmas=tokens.sigmas[:, ::group].repeat_interleave(group, dim=1))
    torch.testing.assert_close(backbone(replace(tokens, group=group), some_context()), backbone(tokens, some_context()))


def test_the_head_adds_to_the_velocity_of_each_latent():
    backbone = drawn(NEW)
    with_head = backbone(some_tokens(), some_context())
    backbone.image.to_latents.zero_()
    assert (with_head - backbone(some_tokens(), some_context())).abs().amax(dim=2).min() > 1e-3
    assert with_head.shape == (2, SIZE, 4)


def test_the_prompt_modulates_the_blocks_and_its_padding_does_not():
    backbone, context = drawn(NEW), some_context()
    embeds = context.prompt_embeds.clone()
    embeds[:, 3:] += 5  # which is padding in the second row
    before, after = (backbone.begin(some_tokens(), each)[1].time for each in (context, replace(context, prompt_embeds=embeds)))
    assert not torch.allclose(before[0], after[0]) and torch.allclose(before[1], after[1])


def test_a_place_is_a_fraction_of_the_frame():
    absolute, positions, size = drawn(NEW).absolute, some_tokens().positions, some_context().size
    torch.testing.assert_close(absolute(positions * torch.tensor([1, 2, 4]), size * torch.tensor([2, 4, 1])), absolute(positions, size))
    assert not torch.allclose(absolute(positions + torch.tensor([0, 16, 0]), size), absolute(positions, size), atol=1e-2)


@torch.enable_grad()
def test_gradient_checkpointing_gives_the_same_gradients():
    plain, recomputed = (drawn(NEW).requires_grad_(True) for _ in range(2))
    recompute_blocks(recomputed)
    for backbone in (plain, recomputed):
        backbone(some_tokens(), some_context()).square().sum().backward()
    torch.testing.assert_close([each.grad for each in recomputed.parameters()], [each.grad for each in plain.parameters()])
