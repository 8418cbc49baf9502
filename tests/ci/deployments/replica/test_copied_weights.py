"""A replica waits for weights that are being copied, and its fingerprint is always that of the weights that it has."""

import asyncio
import shutil
from types import SimpleNamespace

import pytest

from aiprod_components.architectures import make_family
from aiprod_components.errors import CheckpointError
from aiprod_components.miniature import SHIPPED_WEIGHTS
from deployments import start_retries
from deployments.config.settings import FamilyArgs
from deployments.replica.replica import StageReplica
from testbed.servers.serve_stand_in import ServeStandIn
from tests.support.stage_classes import stand_in

OLD = (SHIPPED_WEIGHTS / "denoiser.safetensors").read_bytes()
NEW = OLD[:-2] + bytes(2)


@pytest.fixture
def disk(tmp_path, monkeypatch):
    """The denoiser's `file`. Each load and each pause takes the next of `writes`; `loaded` has the last bytes that each load saw."""

    def write(seconds=0):
        if disk.writes:
            disk.file.write_bytes(disk.writes.pop(0))

    class Denoiser:
        def __init__(self, family, *, device):
            family.describe("denoiser", family.folder_of("denoiser"))
            disk.loaded.append(family.file_of("denoiser", family.folder_of("denoiser")).read_bytes()[-2:])
            write()

    folder = shutil.copytree(SHIPPED_WEIGHTS, tmp_path / "weights", ignore=shutil.ignore_patterns("loras"))
    disk = SimpleNamespace(folder=str(folder), file=folder / "denoiser.safetensors", writes=[], loaded=[])
    stand_in(monkeypatch, "denoiser", Denoiser)
    monkeypatch.setattr(start_retries, "time", SimpleNamespace(sleep=write))
    return disk


def start(weights):
    cluster = ServeStandIn()
    return StageReplica(FamilyArgs(name="miniature", weights=weights), "denoiser", cluster), cluster.weights


def test_a_copy_during_the_load_makes_the_replica_load_again(disk):
    disk.writes = [b"", NEW[:5000], NEW]
    _, published = start(disk.folder)
    assert disk.loaded == [OLD[-2:], NEW[-2:]]
    assert published["miniature", "denoiser"].fingerprint == make_family("miniature", weights=disk.folder).fingerprint


def test_weights_that_stay_cut_off_end_the_start(disk, monkeypatch):
    disk.file.write_bytes(OLD[:-1])
    monkeypatch.setattr(start_retries.time, "sleep", lambda _: monkeypatch.setattr("aiprod_components.files.file_changes.COPY_SECONDS", 0))
    with pytest.raises(CheckpointError, match=r"denoiser.safetensors is not a whole .*\); replace it with an intact copy"):
        start(disk.folder)


def test_new_weights_of_a_stage_are_loaded_once_they_are_whole(disk):
    replica, published = start(None)
    asyncio.run(replica.reconfigure({}))
    disk.file.write_bytes(NEW[:5000])
    disk.writes = [NEW]
    asyncio.run(replica.reconfigure({"weights": disk.folder}))
    assert disk.loaded[-1] == NEW[-2:] and published["miniature", "denoiser"].fault is None


def test_a_rollback_to_an_overwritten_folder_gets_another_fingerprint(disk):
    replica, published = start(disk.folder)
    first = published["miniature", "denoiser"].fingerprint
    asyncio.run(replica.reconfigure({"weights": str(SHIPPED_WEIGHTS)}))
    disk.file.write_bytes(NEW)
    asyncio.run(replica.reconfigure({}))
    assert disk.loaded[-1] == NEW[-2:] and published["miniature", "denoiser"].fingerprint != first
