"""Wan's default path draws what diffusers' plain networks draw, with less work."""

import pytest
import torch
from diffusers import WanTransformer3DModel
from safetensors.torch import load_file, save_file
from torch.nn.modules.module import register_module_forward_pre_hook

from aiprod_components.architectures.diffusers.wan_blocks import fuse_blocks, project_padding_once
from aiprod_components.architectures.hf.equal_timesteps import group_length
from tests.support.components.architectures.diffusers.asking import Served, pattern, sent
from tests.support.components.architectures.diffusers.drafts import distance, draft_of, drawn
from tests.support.components.architectures.diffusers.loras import write_lora
from tests.support.parameters import slow_but

ROUNDING = 1e-5  # float32, with sums in another order
QUICK = ("wan-2.1-i2v", "wan-2.2-5b", "wan-vace", "skyreels-v2")


def beside_the_reference(folder, options, **fields):
    fused, plain = (Served(folder, reference=each, **options) for each in (False, True))
    call = draft_of(plain, steps=2, guidance_scale=3, **fields)
    return distance(drawn(fused.stages["denoiser"], call), drawn(plain.stages["denoiser"], call))


@pytest.mark.parametrize("name", slow_but([*QUICK, "wan-2.1", "wan-2.2-a14b"], *QUICK))
def test_fused_blocks_draw_what_the_reference_draws(name, folder_of):
    assert 0 < beside_the_reference(folder_of(name), {}) < ROUNDING


def test_the_5b_from_an_image_hears_a_lora_that_also_changes_norms_and_tables(folder_of, tmp_path):
    served = Served(folder_of("wan-2.2-5b"))
    file = write_lora(tmp_path / "style.safetensors", served.family)
    (width,) = served.family.shapes("transformer")["blocks.0.attn1.norm_q.weight"]
    differences = {
        "diffusion_model.blocks.0.self_attn.norm_q.diff": torch.full((width,), 0.5),
        "diffusion_model.blocks.0.norm3.diff": torch.linspace(-1, 1, width),
        "diffusion_model.blocks.0.norm3.diff_b": torch.linspace(1, -1, width),
        "diffusion_model.blocks.1.diff_m": torch.full((1, 6, width), 0.5),
    }
    save_file(load_file(file) | differences, tmp_path / "more.safetensors")
    fields = {"input_reference": sent(pattern(served.side)), "loras": [{"name": "more", "scale": 0.7}, {"name": "style"}]}
    assert beside_the_reference(served.family.folder, {"loras": str(tmp_path)}, **fields) < ROUNDING


def test_the_two_passes_of_a_step_share_their_first_self_attention(folder_of):
    def products(**options):
        served = Served(folder_of("wan-2.1"), **options)
        call = draft_of(served, steps=2, guidance_scale=3)
        denoiser = served.stages["denoiser"]
        layers = []
        with register_module_forward_pre_hook(lambda layer, _: layers.append(layer)):
            drawn(denoiser, call)
        return sum(isinstance(layer, torch.nn.Linear) for layer in layers)

    assert products(reference=True) - products() == 2 * 4  # in each step queries, keys, values and the result


def test_no_layer_computes_the_padding_of_a_prompt(folder_of):
    def lengths(**options):
        served = Served(folder_of("wan-2.1"), **options)
        call = draft_of(served, steps=1, guidance_scale=3)
        denoiser = served.stages["denoiser"]
        calls = []
        with register_module_forward_pre_hook(lambda layer, args: calls.append((layer, args))):
            drawn(denoiser, call)
        return {args[0].shape[-2] for layer, args in calls if isinstance(layer, torch.nn.Linear)}

    assert max(lengths()) < max(lengths(reference=True)) == 512


@pytest.mark.parametrize("lengths", [(3, 40), (512, 3), (511, 1), (0, 0)])
@torch.no_grad()
def test_a_batch_with_images_may_have_prompts_of_any_length(lengths):
    torch.manual_seed(0)
    widths = {"attention_head_dim": 12, "text_dim": 8, "ffn_dim": 8, "image_dim": 8, "added_kv_proj_dim": 24}
    transformer = WanTransformer3DModel(num_attention_heads=2, num_layers=1, **widths)
    is_text = torch.arange(512) < torch.tensor(lengths)[:, None]
    given = {
        "hidden_states": torch.randn(2, 16, 1, 4, 4),
        "timestep": torch.tensor([500.0, 900.0]),
        "encoder_hidden_states": torch.randn(2, 512, 8) * is_text[..., None],
        "encoder_hidden_states_image": torch.randn(2, 5, 8),
    }
    expected = transformer(**given).sample
    fuse_blocks(transformer)
    project_padding_once(transformer)
    torch.testing.assert_close(transformer(**given).sample, expected, atol=ROUNDING, rtol=0)


@pytest.mark.parametrize(
    ("rows", "length"),
    [([[9] * 6], 6), ([[0, 0, 9, 9, 9, 9]], 2), ([[0, 0, 0, 9, 9, 9], [5] * 6], 3), ([[0, 0, 0, 9, 9, 9], [0, 0, 5, 5, 5, 5]], 1)],
)
def test_no_group_of_tokens_has_two_timesteps(rows, length):
    assert group_length(torch.tensor(rows, dtype=torch.float32)) == length
