"""H3's LoRAs are read in the names that its trainers write, in every form that other models take."""

import pytest
import torch
from einops import rearrange
from safetensors.torch import save_file

from tests.support.components.architectures.diffusers.asking import Served

WIDTH, HEADS, HEAD = 32, 2, 32


def noise(*shape):
    return torch.randn(shape, generator=torch.Generator().manual_seed(sum(shape)))


@pytest.fixture
def changes_of(served, tmp_path):
    def read(tensors):
        save_file({key: each.contiguous() for key, each in tensors.items()}, file := tmp_path / "style.safetensors")
        assert served().family.read_lora(file).skipped == ()
        return dict(served().family.load_lora(file).changes)

    return read


@pytest.mark.parametrize(
    ("layer", "down", "up", "by_head"),
    [
        ("diffusion_model.blocks.0.attn.qkv.proj", "lora_A.weight", "lora_B.weight", False),
        ("base_model.model.blocks.0.attn.qkv_proj", "lora_A.weight", "lora_B.weight", False),
        ("lora_unet_blocks_0_attn_qkv_proj", "lora_down.weight", "lora_up.weight", False),
        ("blocks.0.attn.qkv_proj", "lora_A.default.weight", "lora_B.default.weight", True),
    ],
)
def test_queries_keys_and_values_get_their_rows(layer, down, up, by_head, changes_of):
    three = noise(3, HEADS * HEAD, 2)
    joined = rearrange(three, "kind (group row) rank -> (group kind row) rank", group=HEADS if by_head else 1)
    changes = changes_of({f"{layer}.{down}": noise(2, WIDTH), f"{layer}.{up}": joined})
    expected = {f"transformer_blocks.0.attn.to_{name}": each @ noise(2, WIDTH) for name, each in zip("qkv", three, strict=True)}
    torch.testing.assert_close({name: change.delta() for name, change in changes.items()}, expected)


def test_lokr_and_dora_have_the_halves_of_the_feed_forward_swapped(changes_of, served):
    name = "transformer_blocks.0.ff.net.0.proj"
    rows = served().family.changeable_shapes("denoiser")[name][0]
    first, second, lengths = noise(4, 4), noise(rows // 4, WIDTH // 4), noise(rows, 1)
    parts = {"lokr_w1": first, "lokr_w2": second, "dora_scale": lengths}
    change = changes_of({f"diffusion_model.blocks.0.mlp.fc1.{role}": each for role, each in parts.items()})[name]
    expected = torch.kron(first, second).roll(rows // 2, 0)
    torch.testing.assert_close(change.inner.apply(None, torch.eye(WIDTH), None).T, expected)
    torch.testing.assert_close(change.lengths, lengths.roll(rows // 2, 0))


def test_a_name_tells_the_steps_and_the_workflow(h3, tmp_path):
    names = ("minimax_h3_fl2v_turbo_8step_v1.0_comfyui_bf16", "minimax_h3_ref2v_turbo_4step_v0.1_comfyui_bf16")
    for name in names:
        pair = {"lora_A.weight": noise(2, WIDTH), "lora_B.weight": noise(3 * HEADS * HEAD, 2)}
        save_file({f"blocks.0.attn.qkv_proj.{role}": each for role, each in pair.items()}, tmp_path / f"{name}.safetensors")
    model = Served(h3, loras=str(tmp_path))
    own, other = ([{"name": name}] for name in names)
    assert model.call(loras=own).num_inference_steps == 8
    assert model.call(loras=own, num_inference_steps=6).num_inference_steps == 6
    (guess,) = model.read(loras=own).warnings
    assert "by its name, so the request gets num_inference_steps 8" in guess
    _, warning = model.read(loras=other).warnings
    assert "workflow ref2va" in warning
