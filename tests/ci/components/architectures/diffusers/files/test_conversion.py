"""Weights are converted tensor by tensor to the bits that the libraries give, and kept for the next start."""

import os
import shutil

import pytest
import torch
from safetensors.torch import load_file, save_file

from aiprod_components.architectures import make_family
from aiprod_components.architectures.diffusers.parts import load_part
from aiprod_components.architectures.hf.networks import load_network
from aiprod_components.architectures.hf.placement import place_transformer, prepare_encoder
from aiprod_components.architectures.hf.preview import ColourMap, load_colour_map
from aiprod_components.architectures.hf.weights import conversion, weight_sources
from aiprod_components.architectures.ltx2.loader import load_transformer
from aiprod_components.devices.detection import CPU
from aiprod_components.models.lazy_tensors import open_lazily
from aiprod_components.models.tensor_file import TensorFile
from testbed.models.tiny_diffusers import MODELS
from testbed.models.tiny_ltx2 import make_lora
from tests.support.single_files import write_scaled
from tests.support.tiny_models import make_folder

PRECISIONS = ("bfloat16", "float8", "float8_products")
WEIGHTS = "transformer/diffusion_pytorch_model.safetensors"


@pytest.fixture
def cache(tmp_path, monkeypatch):
    monkeypatch.setenv("AIPROD_START_CACHE", str(tmp_path / "cache"))
    monkeypatch.setenv("AIPROD_START_CACHE_GB", "1")
    monkeypatch.setattr("aiprod_components.start_cache.FREE_FRACTION", 0)
    monkeypatch.setattr(conversion, "MIN_CACHED_BYTES", 1)
    return tmp_path / "cache"


def bits(network):
    """Tied weights appear once."""
    tensors = (*network.named_parameters(), *network.named_buffers())
    return {name: (each.dtype, each.shape, hash(each.flatten().view(torch.uint8).numpy().tobytes())) for name, each in tensors}


def placed(network, family, name):
    if name.startswith("text_encoder"):
        return prepare_encoder(network, family.options, device=CPU)
    return place_transformer(network, family.options, device=CPU) if name.startswith("transformer") else network


def by_the_library(family, name):
    return load_network(family.part(name), family.class_of(name), dtype=family.dtype_of(name))


def entries(cache):
    return {file.name: file.stat().st_ino for file in cache.glob("*.entry")}


@pytest.mark.parametrize("model", ["wan-2.1", *(pytest.param(each, marks=pytest.mark.slow) for each in MODELS if each != "wan-2.1")])
def test_every_part_has_the_bits_of_one_that_is_loaded_whole(model, folder_of, monkeypatch):
    monkeypatch.setattr(weight_sources, "as_lazy_network", lambda network: pytest.fail(f"{type(network)} was loaded whole"))
    for precision in PRECISIONS:
        family = make_family("it", weights=str(folder_of(model)), precision=precision)
        for name in filter(family.has_weights, family.parts):
            assert bits(placed(load_part(family, name), family, name)) == bits(placed(by_the_library(family, name), family, name))


@pytest.mark.parametrize("name", ["transformer", "text_encoder"])
def test_a_second_start_finds_the_weights_of_its_precision(name, folder_of, cache):
    families = [make_family("it", weights=str(folder_of("wan-2.1")), precision=each) for each in PRECISIONS]
    for family in families:
        load_part(family, name)
    kept = entries(cache)
    for family in families:
        assert bits(placed(load_part(family, name), family, name)) == bits(placed(by_the_library(family, name), family, name))
    assert entries(cache) == kept and len(kept) > 1


@pytest.mark.parametrize("precision", PRECISIONS[1:])
def test_layers_are_narrow_before_they_are_placed(precision, cache, tmp_path, monkeypatch):
    monkeypatch.delattr(weight_sources, "as_lazy_network")  # which takes a network that was loaded whole
    family = make_family("ltx2", weights=str(make_folder(tmp_path / "model", "2.3")), precision=precision)
    for name in ("transformer", "text_encoder"):
        network = family.load(name, conversion=conversion.Conversion(precision))
        assert any(weight.itemsize == 1 for weight in network.parameters())
        assert bits(placed(network, family, name)) == bits(placed(by_the_library(family, name), family, name))


def test_a_changed_file_gets_a_new_entry(folder_of, cache, tmp_path):
    folder = shutil.copytree(folder_of("wan-2.1"), tmp_path / "model")
    family = make_family("it", weights=str(folder))
    family.load("transformer")
    save_file({key: each + 1 for key, each in load_file(folder / WEIGHTS).items()}, folder / WEIGHTS)
    os.utime(folder / WEIGHTS, (1, 1))
    assert bits(family.load("transformer")) == bits(by_the_library(family, "transformer"))


@pytest.mark.parametrize("precision", PRECISIONS[1:])
def test_scaled_float8_is_not_rounded_a_second_time(precision, folder_of, cache, tmp_path, monkeypatch):
    monkeypatch.setattr("aiprod_components.architectures.hf.placement.FP8_DIM_MULTIPLE", 1)
    file = write_scaled(tmp_path / "fp8.safetensors", load_file(folder_of("wan-2.1") / WEIGHTS), scale="weight_scale")
    family = make_family("it", weights=str(folder_of("wan-2.1")), transformer=file, precision=precision)
    stored = load_file(file)
    name = "blocks.0.attn1.to_q"
    expected = stored[f"{name}.weight"].float() * stored[f"{name}.weight_scale"]
    layer = load_part(family, "transformer").get_submodule(name)
    # The scale is found from numbers in bfloat16.
    torch.testing.assert_close(layer.weight.float() * layer.scale, expected, rtol=torch.finfo(torch.bfloat16).eps, atol=0)


def test_a_fused_lora_is_kept_until_its_file_changes(cache, tmp_path):
    folder = make_folder(tmp_path / "model", "2.3")
    file = tmp_path / "loras/distilled.safetensors"
    for seed in (1, 2):
        make_lora(file, folder, seed=seed)
        family = make_family("ltx2", weights=str(folder), loras=str(file.parent), variant="dev")
        expected = by_the_library(family, "transformer")
        for name, pair in family.load_lora(file).factors.items():
            layer = expected.get_submodule(name)
            layer.weight += pair.to_device(layer, torch.Tensor.bfloat16).delta().bfloat16()
        for _ in range(2):
            fused, is_fused = load_transformer(family, "transformer", lora="distilled", device=CPU)
            assert is_fused and bits(fused) == bits(expected)
        assert len(entries(cache)) == seed


@pytest.mark.parametrize("colours", [None, ColourMap(torch.linspace(-1, 1, 129 * 3).view(-1, 3))], ids=["none", "some"])
def test_colours_are_fitted_once(colours, folder_of, cache):
    family = make_family("it", weights=str(folder_of("wan-2.1")))
    load_colour_map(family, lambda vae: colours)
    again = load_colour_map(family, lambda vae: pytest.fail("fitted again"))
    assert again is None if colours is None else torch.equal(again.weights, colours.weights)


def test_lazy_tensors_are_split_and_joined_as_tables_of_names_do_it(tmp_path):
    def swap(tensor):
        shift, scale = tensor.chunk(2, dim=0)
        return torch.split(torch.cat([scale, shift]), (1, 3))[1][:, 1:]

    weight = torch.arange(12.0).view(4, 3)
    save_file({"weight": weight}, tmp_path / "file")
    lazy = open_lazily(TensorFile(tmp_path / "file"))["weight"]
    assert torch.equal(swap(lazy).read(), swap(weight))
    with pytest.raises(RuntimeError):
        lazy += 1
