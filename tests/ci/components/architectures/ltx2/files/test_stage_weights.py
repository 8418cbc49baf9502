"""A stage of LTX-2 can have weights in a folder of its own; those of other checkpoints are refused."""

import shutil
from pathlib import Path

import pytest
import torch
from safetensors.torch import load_file, save_file

from aiprod_components.errors import CheckpointError
from aiprod_components.families.stage_weights import with_weights
from aiprod_components.models.checkpoint import save_model
from aiprod_components.models.configs import RAFT_SMALL
from aiprod_components.models.flow.raft import RAFT
from aiprod_components.stages import stages_of
from tests.support.components.architectures.ltx2.desk import family_of
from tests.support.components.architectures.ltx2.fixtures import FolderOf


def weights_in(part: Path) -> Path:
    return next(part.glob("*.safetensors"))


@pytest.fixture
def other(folder_of: FolderOf, tmp_path: Path) -> Path:
    """The transformer alone, with other numbers."""
    part = shutil.copytree(folder_of("2.3") / "transformer", tmp_path / "other" / "transformer")
    held = load_file(file := weights_in(part))
    save_file({name: tensor * 1.01 for name, tensor in held.items()}, file)
    return part.parent


def test_a_stage_computes_with_the_parts_of_its_folder(folder_of: FolderOf, other: Path) -> None:
    family = family_of(folder_of("2.3"), precision="float32")
    given = with_weights(family, "denoiser", other)
    ours, theirs = (each.load("transformer").state_dict() for each in (given, family))
    name = next(name for name, tensor in ours.items() if tensor.ndim == 2 and tensor.any())
    assert torch.allclose(ours[name], theirs[name] * 1.01) and not torch.equal(ours[name], theirs[name])
    assert given.fingerprint != family.fingerprint
    assert given.config("vae") == family.config("vae") and given.tokenizer() is not None


def test_the_same_files_elsewhere_are_the_same_weights_for_every_stage(folder_of: FolderOf, tmp_path: Path) -> None:
    whole = shutil.copytree(folder_of("2.3"), tmp_path / "whole")
    save_model(RAFT(RAFT_SMALL), whole / "raft")
    family, copied = family_of(whole), shutil.copytree(whole, tmp_path / "copied")
    for stage in stages_of(family):
        given = with_weights(family, stage, copied)
        assert given.replaced_folders and given.fingerprint == family.fingerprint, stage


def test_a_part_of_another_version_is_refused(folder_of: FolderOf) -> None:
    with pytest.raises(CheckpointError, match=r"transformer/config.json.*another network"):
        with_weights(family_of(folder_of("2.3")), "denoiser", folder_of("2.0"))


def test_a_part_that_is_cut_off_is_refused(folder_of: FolderOf, other: Path) -> None:
    file = weights_in(other / "transformer")
    file.write_bytes(file.read_bytes()[:-10])
    with pytest.raises(CheckpointError, match=f"{file.name} is damaged or cut off"):
        with_weights(family_of(folder_of("2.3")), "denoiser", other)


def test_a_folder_without_the_stage_s_part_is_refused(folder_of: FolderOf, other: Path) -> None:
    with pytest.raises(CheckpointError, match=r"vae/config.json is missing.*vae_decoder"):
        with_weights(family_of(folder_of("2.3")), "vae_decoder", other)
