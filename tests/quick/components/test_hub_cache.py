"""A name keeps its commit until it is pulled, what is here starts without the hub, and a wrong file is never used."""

import os
import shutil
import time
from types import SimpleNamespace

import huggingface_hub
import pytest
from huggingface_hub import constants, file_download

from aiprod_components.errors import CheckpointError
from aiprod_components.hub.cache import are_of_two_versions
from aiprod_components.hub.repositories import cache_of, fetch_folder, find_name
from tests.support.commands import refused, run
from tests.support.hub import running_hub

NAME, WEIGHTS = "some/model", "model.safetensors"


@pytest.fixture
def hub(tmp_path, monkeypatch):
    def commit(weights, *, more="README.md"):
        (folder := tmp_path / f"commit {len(hub.commits.get(NAME, ()))}").mkdir()
        for name, text in {"config.json": "{}", WEIGHTS: weights, more: folder.name}.items():
            (folder / name).write_text(text)
        return hub.publish(NAME, folder)

    with running_hub(tmp_path / "cache", monkeypatch) as hub:
        hub.commit = commit
        hub.first = commit("first")
        yield hub


def weights_of(name):
    return (fetch_folder(name) / WEIGHTS).read_text()


def test_a_name_keeps_its_commit_until_it_is_pulled_and_a_named_commit_for_ever(hub):
    assert weights_of(NAME) == "first"
    hub.commit("second")
    huggingface_hub.snapshot_download(NAME)  # as another program would
    hub.requests = 0
    assert weights_of(NAME) == "first" and hub.requests == 0
    assert run("pull", NAME).exit_code == 0
    assert (weights_of(NAME), weights_of(f"{NAME}@{hub.first}")) == ("second", "first")


@pytest.mark.parametrize("is_offline", [True, False])
@pytest.mark.parametrize(("brought", "served"), [("*", "second"), (WEIGHTS, "first")])
def test_without_the_hub_a_pull_takes_a_whole_commit_that_was_brought_into_the_cache(brought, served, is_offline, hub, monkeypatch):
    weights_of(NAME)
    hub.commit("second")
    huggingface_hub.snapshot_download(NAME, allow_patterns=brought)
    hub.outage = 503
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", is_offline)
    assert weights_of(NAME) == "first"
    assert run("pull", NAME).exit_code == 0 and weights_of(NAME) == served


def test_a_pull_that_breaks_off_leaves_the_old_commit(hub, monkeypatch):
    monkeypatch.setattr(file_download, "time", SimpleNamespace(sleep=lambda seconds: None))
    weights_of(NAME)
    hub.commit("second")
    hub.broken.add(WEIGHTS)
    refused(run("pull", NAME), code=1)
    assert weights_of(NAME) == "first"


def test_a_file_that_was_published_later_is_found(hub):
    weights_of(NAME)
    newest = hub.commit("second", more="noir.safetensors")
    assert find_name(f"{NAME}/noir.safetensors").commit == newest


def test_unchanged_weights_need_no_room_and_no_download(hub, monkeypatch):
    weights_of(NAME)
    hub.commit("first")
    hub.sent.clear()
    monkeypatch.setattr(shutil, "disk_usage", lambda folder: SimpleNamespace(free=0))
    assert run("pull", NAME).exit_code == 0 and hub.sent == []


@pytest.mark.parametrize("outage", [401, 403, 404, 429, 200, "closed"])
def test_a_cache_whose_ref_was_moved_to_a_snapshot_without_weights_starts_when_the_hub_fails(outage, hub):
    huggingface_hub.snapshot_download(NAME)
    hub.commit("first")
    huggingface_hub.hf_hub_download(NAME, "config.json")
    shutil.rmtree(cache_of(NAME) / "trees")
    hub.outage = outage
    assert weights_of(NAME) == "first"


def test_a_tag_is_never_replaced_by_what_is_here(hub):
    weights_of(NAME)
    hub.outage = 429
    for revision in ("v2", "b" * 40):
        with pytest.raises(CheckpointError):
            weights_of(f"{NAME}@{revision}")


def test_offline_no_client_is_made(hub, monkeypatch):
    weights_of(NAME)
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", True)
    monkeypatch.setattr(huggingface_hub, "get_session", lambda: pytest.fail("a proxy may lack its package"))
    assert weights_of(NAME) == "first"


@pytest.mark.parametrize("damage", ["fi", "fi\0\0\0"], ids=["cut", "zeros"])
def test_a_wrong_file_is_refused_until_a_pull_replaces_it(damage, hub):
    file = fetch_folder(NAME) / WEIGHTS
    time.sleep(0.02)  # one tick of the file system's clock
    file.write_text(damage)
    os.utime(file, (0, 0))
    with pytest.raises(CheckpointError, match=f"aiprod pull {NAME}"):
        weights_of(NAME)
    assert run("pull", NAME).exit_code == 0 and weights_of(NAME) == "first"


@pytest.mark.parametrize("keeps_links", [True, False])
def test_a_copied_cache_is_right(keeps_links, hub, tmp_path, monkeypatch):
    weights_of(NAME)
    monkeypatch.setattr(constants, "HF_HUB_CACHE", str(shutil.copytree(tmp_path / "cache", tmp_path / "copy", symlinks=keeps_links)))
    hub.outage = 503
    assert weights_of(NAME) == "first"


@pytest.mark.parametrize(("weights", "is_mixed"), [("second", True), ("first", False)])
def test_an_update_of_a_folder_that_has_replaced_only_one_shard_is_noticed(weights, is_mixed, hub, tmp_path):
    shards = [tmp_path / "local" / name for name in ("README.md", WEIGHTS)]
    huggingface_hub.snapshot_download(NAME, local_dir=tmp_path / "local")
    hub.commit(weights)
    huggingface_hub.snapshot_download(NAME, local_dir=tmp_path / "local", allow_patterns="README.md")
    assert are_of_two_versions(shards) == is_mixed
    huggingface_hub.snapshot_download(NAME, local_dir=tmp_path / "local")
    assert not are_of_two_versions(shards)


def test_an_address_and_a_folder_of_the_cache_name_the_model(hub):
    page = f"https://huggingface.co/{NAME}"
    assert fetch_folder(page) == fetch_folder(f"{page}/tree/main") == fetch_folder(str(cache_of(NAME)))
    assert str(find_name(f"{page}/resolve/{hub.first}/{WEIGHTS}?download=true")) == f"{NAME}/{WEIGHTS}@{hub.first}"
