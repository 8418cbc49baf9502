"""The further commands of docs/training/own-model.md, on a few small clips and with a tiny text encoder."""

import pytest

from tests.support.aiprod.training.new_models import write_footage
from tests.support.components.models.judges import write_alexnet, write_i3d
from tests.support.components.models.t5 import write_mt5
from tests.support.docs.hub_models import hub_path
from tests.support.docs.reader import runs

SHORTER = "--steps 1 size.width=64 size.height=64 size.num_frames=17 sound=false"


@runs("own-model: --new-model small", "own-model: runs/my-model")
@pytest.mark.timeout(1800)
def test_a_run_is_judged_and_trains_single_parts_again(reader):
    write_footage(reader.folder / "clips")
    write_mt5(hub_path(reader, "google/mt5-base/config.json").parent)
    write_i3d(reader.folder / "i3d_torchscript.pt")
    write_alexnet(reader.folder / "alexnet-owt-7be5be79.pth")
    model = reader.folder / "my-model"

    reader.type_next(shorten={"aiprod train": SHORTER}, fill={"steps=30000": "steps=2"})
    upsampler = (model / "upsampler.safetensors").read_bytes()
    reader.type_all(fill={"--steps 2000": "--steps 2", "tiny_decoder": "tiny_decoder --steps 1"})
    assert (model / "upsampler.safetensors").read_bytes() != upsampler
    assert (model / "refiner.safetensors").exists()
    assert (model / "tiny_decoder.safetensors").exists()
