"""A hub that accepts connections and never answers. It is a stand-in, and the limits are shortened."""

import shutil

import huggingface_hub
import pytest

from aiprod_components.errors import HubAwayError
from aiprod_components.hub import timeouts
from aiprod_components.hub.repositories import fetch_folder
from tests.support.commands import refused, run
from tests.support.hub import running_hub

NAME = "some/model"


@pytest.fixture
def hub(tmp_path, monkeypatch):
    (folder := tmp_path / "model").mkdir()
    (folder / "config.json").write_text("{}")
    with running_hub(tmp_path / "cache", monkeypatch) as hub:
        hub.publish(NAME, folder)
        yield hub


@pytest.fixture
def silence(hub, monkeypatch):
    def begin():
        hub.outage = "silent"
        hub.requests = 0
        for limit in ("HF_HUB_ETAG_TIMEOUT", "HF_HUB_DOWNLOAD_TIMEOUT"):
            monkeypatch.setattr(huggingface_hub.constants, limit, 0.2)
        monkeypatch.setattr(timeouts, "WRITE_SECONDS", 0.2)

    return begin


def test_a_model_that_is_not_cached_fails_with_the_hub_and_the_variable(hub, silence):
    silence()
    with pytest.raises(HubAwayError, match=rf"{hub.url}.*HF_HUB_ETAG_TIMEOUT"):
        fetch_folder(NAME)


@pytest.mark.parametrize("has_list", [True, False], ids=["with its list of files", "of an older library"])
def test_a_cached_model_is_found_after_one_wait(has_list, hub, silence):
    folder = fetch_folder(NAME)
    if not has_list:
        shutil.rmtree(folder.parents[1] / "trees")
    silence()
    assert [fetch_folder(NAME) for _ in range(3)] == [folder] * 3
    assert hub.requests <= 1


def test_the_limit_outlives_the_librarys_client(hub, silence):
    fetch_folder(NAME)
    silence()
    huggingface_hub.close_session()  # as it does between two retries
    with pytest.raises(Exception, match="timed out"):
        huggingface_hub.model_info(NAME)


def test_publishing_ends(hub, silence, tmp_path, monkeypatch):
    monkeypatch.setattr("aiprod.cli.training.publish._files_of", lambda *_, **__: {"README.md": b""})
    silence()
    assert hub.url in refused(run("publish", str(tmp_path), "--to", "me/zorb", "--hub", hub.url), code=1)


def test_an_error_has_its_whole_cause(hub):
    hub.outage = 503
    with pytest.raises(HubAwayError, match=r"503 Service Unavailable"):
        fetch_folder(NAME)


def test_a_timeout_of_years_is_no_error(hub, monkeypatch):
    monkeypatch.setattr(huggingface_hub.constants, "HF_HUB_ETAG_TIMEOUT", 1_500_000_000)
    assert fetch_folder(NAME).is_dir()
