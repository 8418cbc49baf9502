"""A single file replaces the weights of a part: in the original names, in scaled float8 or in GGUF."""

import re
import shutil

import diffusers
import pytest
import torch
from safetensors.torch import load_file, save_file

from aiprod.capacity.memory.placed_stages import weight_bytes
from aiprod_components.architectures.diffusers.loras import wan_name
from aiprod_components.errors import CheckpointError
from testbed.models import tiny_diffusers as models
from tests.support.components.architectures.diffusers.asking import Served, pattern, sent
from tests.support.components.architectures.diffusers.loras import write_lora
from tests.support.parameters import slow_but
from tests.support.single_files import write_gguf, write_scaled

ASKED = {"num_inference_steps": 2, "guidance_scale": 1}
WITH_LORA = ASKED | {"loras": [{"name": "style", "scale": 0.1}]}


@pytest.fixture(scope="module")
def folders(tmp_path_factory):
    """Wan as wide as GGUF's blocks of 32, with a LoRA; and the same without the weights of its transformer."""
    whole = tmp_path_factory.mktemp("files") / "whole"
    torch.manual_seed(0)
    models.wan(transformer=models.wan_transformer(attention_head_dim=32, ffn_dim=64)).save_pretrained(whole)
    write_lora(whole / "loras/style.safetensors", Served(whole).family)
    bare = shutil.copytree(whole, whole.with_name("bare"), ignore=lambda at, names: names if at.endswith("/transformer") else ())
    shutil.copy(whole / "transformer/config.json", bare / "transformer")
    return whole, bare


@pytest.fixture
def weights(folders):
    return {wan_name(key): weight for key, weight in load_file(folders[0] / "transformer/diffusion_pytorch_model.safetensors").items()}


def distance(latents, expected):
    return float((latents - expected).norm() / expected.norm())


def test_a_whole_checkpoint_in_the_original_names_is_the_folder(folders, weights, tmp_path):
    tensors = {f"model.diffusion_model.{key}": weight for key, weight in weights.items()} | {"vae.other": torch.ones(1)}
    save_file(tensors, file := tmp_path / "wan.safetensors")
    assert Served(folders[1], transformer=str(file)).make(**WITH_LORA) == Served(folders[0]).make(**WITH_LORA)


@pytest.mark.parametrize("kind", slow_but(["scale_weight", "weight_scale", "gguf"], "scale_weight", "gguf"))
def test_narrow_files_are_within_two_percent_also_with_a_lora(kind, folders, weights, tmp_path):
    file = write_gguf(tmp_path / "q8.gguf", weights) if kind == "gguf" else write_scaled(tmp_path / "fp8.safetensors", weights, scale=kind)
    narrow, full = Served(folders[1], transformer=file), Served(folders[0])
    plain, changed = full.latents(**ASKED), full.latents(**WITH_LORA)
    assert 0 < distance(narrow.latents(**ASKED), plain) < 0.02
    assert distance(narrow.latents(**WITH_LORA), changed) < 0.02 < distance(plain, changed) / 3
    assert narrow.family.fingerprint != full.family.fingerprint


def test_gguf_stays_narrow_in_every_precision_and_is_counted_so(folders, weights, tmp_path):
    file = write_gguf(tmp_path / "q8.gguf", weights)
    served = Served(folders[1], transformer=file, precision="float8")
    assert distance(served.latents(**WITH_LORA), Served(folders[0]).latents(**WITH_LORA)) < 0.1
    assert (
        weight_bytes(served.family, "denoiser") == (tmp_path / "q8.gguf").stat().st_size
        and "denoiser" not in served.family.float8_fractions
    )


def test_a_text_encoder_in_scaled_float8_is_near_the_folder_s(folders, tmp_path):
    tensors = load_file(folders[0] / "text_encoder/model.safetensors") | {"spiece_model": torch.zeros(9, dtype=torch.uint8)}
    served = Served(folders[0], text_encoder=write_scaled(tmp_path / "umt5.safetensors", tensors))
    assert 0 < distance(served.latents(**ASKED), Served(folders[0]).latents(**ASKED)) < 0.05


def wan_vae_name(key, *, is_nested):
    """Return a name as wan_2.1_vae.safetensors has it, or wan2.2_vae.safetensors, whose blocks are nested. A block has two resnets."""
    key = re.sub(r"upsamplers\.0|upsampler", "resnets.3", key.replace("downsampler", "resnets.2"))
    if is_nested:
        key = re.sub(r"(down|up)_blocks\.(\d)\.resnets", r"\1samples.\2.\1samples", key)
    key = re.sub(r"up_blocks\.(\d)\.resnets\.(\d)", lambda at: f"upsamples.{4 * int(at[1]) + int(at[2])}", key)
    names = {"down_blocks": "downsamples", "mid_block.resnets.0": "middle.0", "mid_block.attentions.0": "middle.1"}
    names |= {"mid_block.resnets.1": "middle.2", "norm1": "residual.0", "conv1": "residual.2", "norm2": "residual.3", "conv2": "residual.6"}
    names |= {"conv_shortcut": "shortcut", "norm_out": "head.0", "conv_out": "head.2", "conv_in": "conv1"}
    for ours, theirs in (names | {"post_quant_conv": "conv2", "quant_conv": "conv1"}).items():
        key = key.replace(ours, theirs)
    return key


@pytest.mark.parametrize(
    ("model", "prefix"),
    [("wan-2.2-5b", "vae."), *(pytest.param(model, "", marks=pytest.mark.slow) for model in ("wan-2.1-i2v", "qwen-image"))],
)
def test_a_vae_in_wan_s_own_names_is_the_folder_s(model, prefix, folder_of, tmp_path):
    whole = shutil.copytree(folder_of(model), tmp_path / "whole")
    served = Served(whole)
    published = served.family.outline("vae").config | {"base_dim": 4, "dim_mult": [1, 2, 4, 4], "num_res_blocks": 2}  # in depth
    models.lively(vae := getattr(diffusers, served.family.class_of("vae")[1]).from_config(published)).save_pretrained(whole / "vae")
    asked = ASKED | ({} if "image" in served.family.unsupported_fields else {"input_reference": sent(pattern(served.side))})
    expected = Served(whole).make(**asked)
    tensors = {prefix + wan_vae_name(key, is_nested=model == "wan-2.2-5b"): weight for key, weight in vae.state_dict().items()}
    save_file(tensors | ({"model.diffusion_model.head.bias": torch.ones(1)} if prefix else {}), file := tmp_path / "vae.safetensors")
    (whole / "vae/diffusion_pytorch_model.safetensors").unlink()
    assert Served(whole, vae=str(file)).make(**asked) == expected


@pytest.mark.slow
def test_the_statistics_of_latents_come_from_the_file_of_the_vae(folder_of, tmp_path):
    """The denoiser of FLUX.2 undoes the VAE's normalization, without loading the VAE."""
    other = shutil.copytree(folder_of("flux-2-klein"), tmp_path / "other")
    tensors = load_file(file := other / "vae/diffusion_pytorch_model.safetensors")
    save_file({key: tensor + (key == "bn.running_mean") for key, tensor in tensors.items()}, file, {"format": "pt"})
    folders = [Served(folder_of("flux-2-klein"), vae=str(file)), Served(other), Served(folder_of("flux-2-klein"))]
    made = [each.make(num_inference_steps=1) for each in folders]
    assert made[0] == made[1] != made[2]


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"blocks.0.ffn.0.gain": torch.ones(1)}, r"holds blocks.0.ffn.net.0.proj.gain \(1 in all\)"),
        ({"head.head.bias": None}, r"lacks proj_out.bias \(1 in all\)"),
        ({"head.head.bias": torch.ones(3)}, "proj_out.bias as 3.*64"),
        ({"head.head.weight_scale_inv": torch.ones(2, 2)}, "holds head.head.weight_scale_inv, a scale for blocks"),
        ({"head.head.weight": torch.ones(64, 32, dtype=torch.uint8)}, "holds integers or four bits"),
    ],
)
def test_a_file_with_other_tensors_is_refused(change, message, folders, weights, tmp_path):
    save_file({key: weight for key, weight in (weights | change).items() if weight is not None}, file := tmp_path / "odd.safetensors")
    with pytest.raises(CheckpointError, match=message):
        Served(folders[1], transformer=str(file)).family.load("transformer")


@pytest.mark.parametrize(
    ("part", "name", "message"),
    [
        ("transformer", "absent.gguf", "absent.gguf is no file"),
        ("transformer", "empty.safetensors", "is damaged or cut off"),
        ("transformer_2", "empty.gguf", "it has no transformer_2"),
        ("text_encoder", "empty.gguf", "GGUF.*transformers alone"),
        ("transformer", "empty.gguf", "cannot be read as GGUF"),
    ],
)
def test_what_is_no_file_of_a_part_is_refused(part, name, message, folders, tmp_path):
    for ending in ("gguf", "safetensors"):
        (tmp_path / f"empty.{ending}").write_bytes(b"no weights")
    with pytest.raises(CheckpointError, match=message):
        Served(folders[0], **{part: str(tmp_path / name)}).family.load(part)
