"""A single file replaces the weights of a part: in the original names, in scaled float8 or in GGUF."""

import shutil

import pytest
import torch
from safetensors.torch import load_file, save_file

from aiprod_capacity.placed_stages import weight_bytes
from aiprod_components.architectures.diffusers.loras import wan_name
from aiprod_components.errors import CheckpointError
from tests.diffusers import models
from tests.diffusers.asking import Served
from tests.diffusers.test_loras import write_lora
from tests.single_files import write_gguf, write_scaled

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


@pytest.mark.parametrize("kind", ["scale_weight", "weight_scale", "gguf"])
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
        weight_bytes(served.family, "denoiser") == (tmp_path / "q8.gguf").stat().st_size and "denoiser" not in served.family.float8_shares
    )


def test_a_text_encoder_in_scaled_float8_is_near_the_folder_s(folders, tmp_path):
    tensors = load_file(folders[0] / "text_encoder/model.safetensors") | {"spiece_model": torch.zeros(9, dtype=torch.uint8)}
    served = Served(folders[0], text_encoder=write_scaled(tmp_path / "umt5.safetensors", tensors))
    assert 0 < distance(served.latents(**ASKED), Served(folders[0]).latents(**ASKED)) < 0.05


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"blocks.0.ffn.0.gain": torch.ones(1)}, r"holds blocks.0.ffn.net.0.proj.gain \(1 in all\), for which the network has no place"),
        ({"head.head.bias": None}, r"lacks proj_out.bias \(1 in all\)"),
        ({"head.head.bias": torch.ones(3)}, "holds proj_out.bias as 3, and the network as 64"),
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
        ("text_encoder", "empty.gguf", "is GGUF, which is read for transformers alone"),
        ("transformer", "empty.gguf", "cannot be read as GGUF"),
    ],
)
def test_what_is_no_file_of_a_part_is_refused(part, name, message, folders, tmp_path):
    for ending in ("gguf", "safetensors"):
        (tmp_path / f"empty.{ending}").write_bytes(b"no weights")
    with pytest.raises(CheckpointError, match=message):
        Served(folders[0], **{part: str(tmp_path / name)}).family.load(part)
