"""RAFT computes what torchvision's does from the same weights, and loads its files once they are converted."""

from pathlib import Path

import pytest
import torch
from click.testing import Result
from safetensors.torch import load_file
from typer.testing import CliRunner

from aiprod.cli.main import app
from aiprod_components.architectures import make_family
from aiprod_components.models.configs import RAFT_LARGE, RAFT_SMALL
from aiprod_components.models.flow.raft import RAFT
from tests.support.components.models.torchvision_raft import EVERY, FILE, SIZES, UPDATES, fill, pictures

CONFIGS = {"large": RAFT_LARGE, "small": RAFT_SMALL}


def convert(*arguments: object) -> Result:
    return CliRunner().invoke(app, ["convert", *map(str, arguments)], env={"COLUMNS": "300"})


@pytest.mark.parametrize("size", SIZES)
def test_flow_is_that_of_torchvisions_network_with_the_same_weights(size: str):
    network = fill(RAFT(CONFIGS[size]))
    with torch.inference_mode():
        flow = network(*pictures()[:, None], updates=UPDATES)
    expected = load_file(FILE)[size]
    assert expected.std() > 0.1
    torch.testing.assert_close(flow[0, :, ::EVERY, ::EVERY], expected, rtol=1e-5, atol=1e-5 * expected.abs().max().item())


def torchvisions_file(folder: Path, size: str) -> Path:
    torch.save(fill(RAFT(CONFIGS[size])).state_dict(), folder / f"raft_{size}.pth")
    return folder / f"raft_{size}.pth"


@pytest.mark.parametrize("size", SIZES)
def test_a_converted_file_of_torchvision_is_loaded_by_a_family_with_that_folder(size: str, tmp_path: Path):
    weights = tmp_path / "weights"
    done = convert(torchvisions_file(tmp_path, size), weights)
    assert (done.exit_code, f"raft_{size}" in done.output) == (0, True), done.output
    loaded = make_family("aiprod", weights=str(weights)).load("raft").state_dict()
    given = fill(RAFT(CONFIGS[size])).state_dict()
    assert all(torch.equal(loaded[name], tensor) for name, tensor in given.items()) and len(loaded) == len(given)


def test_a_file_that_cannot_be_converted_is_refused_with_the_reason(tmp_path: Path):
    whole = torchvisions_file(tmp_path, "small")
    files = {name: tmp_path / f"{name}.pth" for name in ("cut", "other", "pickled")}
    files["cut"].write_bytes(whole.read_bytes()[:-1000])
    torch.save({"weight": torch.zeros(3)}, files["other"])
    torch.save(RAFT(CONFIGS["small"]), files["pickled"])
    reasons = {name: convert(file, tmp_path / "weights").output for name, file in files.items()}
    assert "cut.pth is not a whole file" in reasons["cut"]
    assert "other.pth is of another network" in reasons["other"]
    assert "save the network's state_dict() alone" in reasons["pickled"]
    assert not (tmp_path / "weights").exists()


def test_weights_that_are_there_stay(tmp_path: Path):
    small, weights = torchvisions_file(tmp_path, "small"), tmp_path / "weights"
    assert convert(small, weights).exit_code == 0
    again = convert(torchvisions_file(tmp_path, "large"), weights)
    assert again.exit_code == 2 and "is there already" in again.output
    assert "--variant is for LTX-2" in convert(small, tmp_path / "other", "--variant", "dev").output
