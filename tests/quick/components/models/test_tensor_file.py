"""Files are read as the library safetensors reads them, but into memory that a later change does not reach."""

import os
import random
import time

import pytest
import torch
from safetensors import SafetensorError, safe_open
from safetensors.torch import save, save_file

from aiprod_components.errors import CheckpointError, FileChangingError
from aiprod_components.models.tensor_file import DTYPES, MIN_MAPPED_BYTES, TensorFile
from testbed.models.true_sizes import write_header

WHOLE = save({"b": torch.ones(2, 3), "a": torch.arange(4, dtype=torch.int16), "none": torch.ones(0)}, {"note": "ä"})


@pytest.fixture
def file(tmp_path):
    (path := tmp_path / "weights.safetensors").write_bytes(WHOLE)
    os.utime(path, (1, 1))
    return path


def bits(tensor):
    return tensor.dtype, tensor.shape, tensor.flatten().view(torch.uint8).numpy().tobytes()


def test_every_dtype_and_shape_comes_back_as_it_was_saved(file):
    draw = torch.Generator().manual_seed(0)
    tensors = {"large": torch.randn(MIN_MAPPED_BYTES // 4 + 3, generator=draw)}
    for name in filter(None, (each.in_torch for each in DTYPES.values())):
        numbers = torch.randint(2 if name == "bool" else 256, (48,), generator=draw, dtype=torch.uint8).view(getattr(torch, name))
        tensors |= {name: numbers.view(2, 3, -1), f"{name} alone": numbers[0].clone(), f"{name} empty": numbers[:0].clone().view(0, 5)}
    save_file(tensors, file)
    assert {key: bits(each) for key, each in TensorFile(file).read_all().items()} == {key: bits(each) for key, each in tensors.items()}


def test_a_damaged_header_is_refused_exactly_if_the_library_refuses_it(file):
    draw = random.Random(0)
    for _ in range(500):
        content = bytearray(WHOLE)
        content[draw.randrange(len(WHOLE) - 32)] = draw.choice(b'0123468 -.,"[]{}FI\0\xff')
        file.write_bytes(content)
        try:
            with safe_open(file, "np") as theirs:
                shapes = {key: tuple(theirs.get_slice(key).get_shape()) for key in theirs.keys()}  # noqa: SIM118
                metadata = theirs.metadata() or {}
        except SafetensorError:
            with pytest.raises(CheckpointError, match="is not a whole safetensors file"):
                TensorFile(file)
        else:
            assert (TensorFile(file).shapes, TensorFile(file).metadata) == (shapes, metadata)


@pytest.mark.parametrize(("age", "kind"), [(0, FileChangingError), (-20, FileChangingError), (61, CheckpointError)])
def test_a_file_that_ends_anywhere_is_waited_for_only_while_it_may_be_written(file, age, kind):
    for content in (*(WHOLE[:length] for length in range(len(WHOLE))), bytes(len(WHOLE))):
        file.write_bytes(content)
        os.utime(file, (time.time() - age,) * 2)
        with pytest.raises(CheckpointError, match="replace it with an intact copy") as caught:
            TensorFile(file)
        assert caught.type is kind


@pytest.mark.parametrize("content", [b"version https://git-lfs.github.com/spec/v1", WHOLE + b"more"], ids=["a pointer", "too long"])
def test_what_no_copy_can_complete_is_not_waited_for(file, content):
    file.write_bytes(content)
    with pytest.raises(CheckpointError) as caught:
        TensorFile(file)
    assert caught.type is CheckpointError


def replace_with_equal_time(file):
    (other := file.with_name("other")).write_bytes(WHOLE)
    os.utime(other, (1, 1))
    other.replace(file)


CHANGES = {
    "emptied": lambda file: file.write_bytes(b""),
    "overwritten": lambda file: file.write_bytes(WHOLE[:-32] + bytes(32)),
    "replaced": replace_with_equal_time,
    "deleted": lambda file: file.unlink(),
}


@pytest.mark.parametrize("change", CHANGES)
def test_a_change_leaves_what_was_read_and_refuses_the_rest(file, change):
    opened = TensorFile(file)
    read = opened.read("b")
    CHANGES[change](file)
    assert read.tolist() == [[1] * 3] * 2
    with pytest.raises(FileChangingError, match="changed while it was read"):
        opened.read("a")


def test_a_large_tensor_that_is_partly_a_hole_has_its_numbers(file):
    write_header(file, {"a": [MIN_MAPPED_BYTES], "b": [MIN_MAPPED_BYTES]})
    with file.open("r+b") as content:
        content.seek(-2, os.SEEK_END)
        content.write(b"\x80\x3f")  # 1 in bfloat16
    assert [float(each.sum()) for each in TensorFile(file).read_all().values()] == [0, 1]
