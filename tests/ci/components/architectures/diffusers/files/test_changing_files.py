"""No loaded weight is a view of its file, and nothing is kept of a file that changes during the load."""

import json
import os
import shutil

import pytest
import torch
from safetensors.torch import load_file, save_file
from transformers import AutoConfig, AutoModelForCausalLM, GenerationConfig, LlamaConfig, LlamaForCausalLM

from aiprod_components.architectures import make_family
from aiprod_components.architectures.hf.weights import conversion, weight_sources
from aiprod_components.errors import CheckpointError, FileChangingError
from aiprod_components.models.pretrained import load_pretrained
from aiprod_components.models.tensor_file import TensorFile
from tests.support.single_files import write_gguf

WEIGHTS = "transformer/diffusion_pytorch_model.safetensors"


@pytest.fixture
def folder(folder_of, tmp_path):
    return shutil.copytree(folder_of("wan-2.1"), tmp_path / "model")


@pytest.fixture
def cache(tmp_path, monkeypatch):
    monkeypatch.setenv("AIPROD_START_CACHE", str(tmp_path / "cache"))
    monkeypatch.setenv("AIPROD_START_CACHE_GB", "1")
    monkeypatch.setattr("aiprod_components.start_cache.FREE_FRACTION", 0)
    monkeypatch.setattr(conversion, "MIN_CACHED_BYTES", 1)
    return tmp_path / "cache"


def bits(*networks):
    return [{name: each.data.flatten().view(torch.uint8).numpy().tobytes() for name, each in one.state_dict().items()} for one in networks]


def assert_stay(networks, folder):
    before = bits(*networks)
    for file in (file for file in folder.rglob("*") if file.suffix in (".safetensors", ".bin", ".gguf")):
        with file.open("r+b") as content:
            content.write(b"\x01" * file.stat().st_size)
    assert bits(*networks) == before


@pytest.mark.parametrize("way", ["by tensors", "by the library", "through the start cache"])
def test_every_part_stays_when_its_file_is_overwritten(way, folder, cache, monkeypatch):
    if way == "by the library":
        monkeypatch.setattr(weight_sources, "_match_by_names", lambda *arguments, **named: None)
        monkeypatch.setattr(weight_sources, "_match_encoder", lambda *arguments, **named: None)
    if way == "through the start cache":
        monkeypatch.setattr(conversion, "total_bytes", lambda: 1)
    family = make_family("it", weights=str(folder), precision="float32")
    networks = [family.load(name) for name in filter(family.has_weights, family.parts)]
    stored = load_file(folder / WEIGHTS)
    assert all(torch.equal(weight, stored[name]) for name, weight in family.load("transformer").state_dict().items())
    assert len(list(cache.glob("*.entry"))) == (3 if way == "through the start cache" else 0)
    assert_stay(networks, folder)


@pytest.mark.parametrize("name", ["one.safetensors", "one.gguf"])
def test_a_single_file_stays_and_is_waited_for(name, folder):
    file = folder / name
    write_gguf(file, load_file(folder / WEIGHTS)) if name.endswith(".gguf") else shutil.copy(folder / WEIGHTS, file)
    family = make_family("it", weights=str(folder), transformer=str(file), precision="float32")
    whole = file.read_bytes()
    assert_stay([family.load("transformer")], folder)
    for length in (0, 100, len(whole) - 100):
        file.write_bytes(whole[:length])
        with pytest.raises(FileChangingError, match="still being copied"):
            family.load("transformer")


@pytest.mark.parametrize("form", ["one file", "shards", "a pickle"])
def test_a_helper_model_is_the_saved_one_and_stays(form, tmp_path):
    sizes = {"hidden_size": 8, "intermediate_size": 8, "num_hidden_layers": 1, "num_attention_heads": 2, "vocab_size": 16}
    saved = LlamaForCausalLM(LlamaConfig(**sizes, tie_word_embeddings=True)).bfloat16()
    saved.generation_config = GenerationConfig(eos_token_id=[3, 5])
    saved.save_pretrained(tmp_path, max_shard_size=500 if form == "shards" else "1GB")
    if form == "a pickle":
        (tmp_path / "model.safetensors").unlink()
        torch.save(saved.state_dict(), tmp_path / "pytorch_model.bin")
    _, loaded = load_pretrained(tmp_path, reader=AutoConfig.from_pretrained, network=AutoModelForCausalLM, what="", option="")
    assert bits(loaded) == bits(saved) and loaded.generation_config.eos_token_id == [3, 5]
    assert_stay([loaded], tmp_path)


@pytest.mark.parametrize("after", [1, 30])
def test_nothing_is_cached_of_a_file_that_is_overwritten_during_the_load(after, folder, cache, monkeypatch):
    def read(file, key):
        tensor = usual(file, key)
        reads.append(key)
        if len(reads) == after:
            file.path.write_bytes(file.path.read_bytes()[:-4] + bytes(4))
        return tensor

    usual, reads = TensorFile.read, []
    monkeypatch.setattr(TensorFile, "read", read)
    with pytest.raises(FileChangingError, match="changed while it was read"):
        make_family("it", weights=str(folder), precision="bfloat16").load("transformer")
    assert not [*cache.glob("*.entry"), *cache.glob("*.part")]


def test_a_missing_shard_is_waited_for_while_another_is_copied(folder):
    tensors, part = load_file(folder / WEIGHTS), folder / "transformer"
    first, *others = tensors
    save_file({key: tensors[key] for key in others}, part / "b.safetensors")
    places = {first: "a.safetensors", **dict.fromkeys(others, "b.safetensors")}
    (folder / f"{WEIGHTS}.index.json").write_text(json.dumps({"metadata": {}, "weight_map": places}))
    os.truncate(part / "b.safetensors", 5000)
    with pytest.raises(FileChangingError, match=r"a\.safetensors is missing.*b\.safetensors seems to be still being copied"):
        make_family("it", weights=str(folder))
    os.utime(part / "b.safetensors", (1, 1))
    with pytest.raises(CheckpointError) as caught:
        make_family("it", weights=str(folder))
    assert caught.type is CheckpointError
