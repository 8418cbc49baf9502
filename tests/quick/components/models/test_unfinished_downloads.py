"""No file that a downloader has left unfinished is read as weights or as a tokenizer."""

import json
import os
import shutil

import pytest
import torch
from safetensors.torch import save_file

from aiprod_components.architectures import make_family
from aiprod_components.architectures.hf.weights.gguf_file import read_gguf
from aiprod_components.errors import CheckpointError
from aiprod_components.files.unfinished_downloads import CONTROL_FILES
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.models.checkpoint import read_state_dict
from aiprod_components.models.tensor_file import TensorFile
from aiprod_components.models.text.tokenizer_files import read_tokenizer

POINTER = f"version https://git-lfs.github.com/spec/v1\noid sha256:{'5' * 64}\nsize 4978254344\n"


@pytest.fixture
def matrices():
    return {f"{number}.weight": torch.randn(16, 64, generator=torch.Generator().manual_seed(number)) for number in range(8)}


@pytest.mark.parametrize("read", [TensorFile, read_state_dict])
@pytest.mark.parametrize("program", CONTROL_FILES)
def test_a_file_beside_its_downloaders_control_file_is_refused(program, read, matrices, tmp_path):
    save_file(matrices, tmp_path / "weights")
    (tmp_path / f"weights{CONTROL_FILES[program]}").touch()
    (tmp_path / "link").symlink_to("weights")
    for name in ("weights", "link"):
        with pytest.raises(CheckpointError, match=f"unfinished download of {program}"):
            read(tmp_path / name)


@pytest.mark.parametrize(("content", "words"), [(POINTER, "git lfs pull"), ("<!DOCTYPE html><html>", "web page")])
def test_what_came_instead_of_the_weights_is_named(content, words, tmp_path):
    (tmp_path / "weights").write_text(content)
    with pytest.raises(CheckpointError, match=words):
        TensorFile(tmp_path / "weights")


@pytest.mark.parametrize("gap", [slice(16384, None), slice(8192, 24576)], ids=["at the end", "between two segments"])
def test_a_gap_of_zeros_is_refused_without_a_control_file(gap, matrices, tmp_path):
    save_file(matrices, file := tmp_path / "weights")
    zero(file, gap)
    for read in (TensorFile.read_all, TensorFile.check_gaps):
        with pytest.raises(CheckpointError, match="left zeros"):
            read(TensorFile(file))


@pytest.mark.parametrize("kept", [(16, 64), (8, 64), (16, 32), (8, 32), (0, 0)], ids=str)
def test_a_models_own_zeros_are_read(kept, matrices, tmp_path):
    padded = torch.zeros(16, 64)
    padded[: kept[0], : kept[1]] = 1.5
    matrices |= {"2.weight": padded, **{f"{number}.weight": torch.zeros(16, 64) for number in (3, 4, 5)}}
    save_file(matrices, tmp_path / "weights")
    torch.testing.assert_close(TensorFile(tmp_path / "weights").read_all(), matrices)


def zero(file, gap):
    content = bytearray(file.read_bytes())
    content[gap] = bytes(len(content[gap]))
    file.write_bytes(content)


def test_a_gap_of_zeros_in_a_pth_file_is_refused(matrices, tmp_path):
    torch.save(matrices, file := tmp_path / "weights.pth")
    torch.testing.assert_close(read_state_dict(file), matrices)
    begin = file.read_bytes().index(matrices["3.weight"].numpy().tobytes())
    zero(file, slice(begin + 1000, begin + 3000))
    with pytest.raises(CheckpointError, match="not a whole file"):
        read_state_dict(file)


def test_a_pth_file_of_the_old_format_is_refused_with_a_way_out_that_works(matrices, tmp_path):
    torch.save(matrices, old := tmp_path / "old.pth", _use_new_zipfile_serialization=False)
    with pytest.raises(CheckpointError, match=r"format of torch before 1\.6.*save it anew"):
        read_state_dict(old)
    torch.save(torch.load(old, weights_only=False), tmp_path / "new.pth")
    torch.testing.assert_close(read_state_dict(tmp_path / "new.pth"), matrices)


def test_a_pth_file_that_was_saved_without_checksums_is_read(matrices, tmp_path, request):
    torch.serialization.set_crc32_options(False)
    request.addfinalizer(lambda: torch.serialization.set_crc32_options(True))
    torch.save(matrices, tmp_path / "weights.pth")
    torch.testing.assert_close(read_state_dict(tmp_path / "weights.pth"), matrices)


@pytest.mark.parametrize("kind", ["F32", "Q8_0"])
def test_a_gap_of_zeros_in_a_gguf_file_is_refused(kind, matrices, tmp_path):
    gguf = pytest.importorskip("gguf")
    writer = gguf.GGUFWriter(file := tmp_path / "weights.gguf", "wan")
    for name, matrix in (matrices | {"1.weight": torch.zeros(16, 64), "2.weight": torch.zeros(16, 64)}).items():
        writer.add_tensor(name, gguf.quantize(matrix.numpy(), gguf.GGMLQuantizationType[kind]), raw_dtype=gguf.GGMLQuantizationType[kind])
    writer.write_header_to_file()
    writer.write_kv_data_to_file()
    writer.write_tensors_to_file()
    writer.close()
    assert read_gguf(file).keys() == matrices.keys()  # with the model's own zeros
    zero(file, slice(gguf.GGUFReader(file).tensors[4].data_offset + 700, None))
    with pytest.raises(CheckpointError, match=r"left zeros from the middle of 4\.weight"):
        read_gguf(file)


def test_a_config_of_the_audio_without_its_weights_is_refused(tmp_path):
    shutil.copytree(SHIPPED_WEIGHTS, tmp_path / "model", copy_function=os.symlink, ignore=shutil.ignore_patterns("vocoder.safetensors"))
    with pytest.raises(CheckpointError, match=r"no vocoder\.safetensors"):
        make_family("miniature", weights=str(tmp_path / "model"))


def tokenizer_in(folder, kind):
    (folder / "tokenizer_config.json").write_text(json.dumps({"tokenizer_class": kind}))
    return read_tokenizer(folder)


@pytest.mark.parametrize("kind", ["T5Tokenizer", "CLIPTokenizer", "Qwen2Tokenizer", "BertTokenizer"])
def test_a_tokenizer_without_its_vocabulary_is_refused(kind, tmp_path):
    with pytest.raises(CheckpointError, match="vocabulary"):
        tokenizer_in(tmp_path, kind)


def test_a_tokenizer_that_needs_no_file_or_has_its_own_is_read(tmp_path):
    assert tokenizer_in(tmp_path, "ByT5Tokenizer").tokenize("ab") == ["a", "b"]
    (tmp_path / "vocab.json").write_text('{"a": 0, "b": 1, "ab": 2}')
    (tmp_path / "merges.txt").write_text("#version: 0.2\na b\n")
    assert tokenizer_in(tmp_path, "Qwen2Tokenizer").tokenize("ab") == ["ab"]
