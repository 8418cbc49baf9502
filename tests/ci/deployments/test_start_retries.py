"""A start waits for a database or a hub that is away, and for nothing that an operator must mend."""

from types import SimpleNamespace

import pytest

from aiprod_components.errors import CheckpointError, ConfigError
from aiprod_components.hub.repositories import fetch_folder
from deployments import start_retries
from deployments.config.settings import ApiArgs, FamilyArgs
from deployments.dispatcher.dispatcher import Dispatcher
from deployments.start_retries import call_with_retries
from testbed.servers.serve_stand_in import ServeStandIn
from tests.support.hub import running_hub


@pytest.fixture
def pauses(monkeypatch):
    """The seconds of each pause, which takes no time. The third one calls `then`."""
    pauses = SimpleNamespace(seconds=[], then=lambda: pytest.fail("the start still waits"))

    def sleep(seconds):
        pauses.seconds.append(seconds)
        if len(pauses.seconds) >= 3:
            pauses.then()

    monkeypatch.setattr(start_retries, "time", SimpleNamespace(sleep=sleep))
    return pauses


def start_dispatcher(folder, database):
    return Dispatcher(ApiArgs(families=[FamilyArgs(name="miniature")], data=str(folder), database=database), cluster=ServeStandIn())


def test_a_dispatcher_starts_once_its_database_has_come(postgres, pauses, tmp_path):
    late = tmp_path / "s"
    pauses.then = lambda: late.symlink_to(postgres.folder)
    storage = start_dispatcher(tmp_path, postgres.create_schema("late").replace(str(postgres.folder), str(late))).storage
    assert pauses.seconds == [1, 2, 4] and storage.jobs.get("video_none") is None
    storage.database.close()


def test_a_mistyped_database_ends_the_start_at_once(postgres, pauses, tmp_path):
    with pytest.raises(ConfigError, match='"jbos" does not exist'):
        start_dispatcher(tmp_path, postgres.url("jbos"))
    assert pauses.seconds == []


@pytest.fixture
def hub(tmp_path, monkeypatch):
    (tmp_path / "model").mkdir()
    (tmp_path / "model/config.json").write_text("{}")
    with running_hub(tmp_path / "cache", monkeypatch) as hub:
        hub.publish("ada/model", tmp_path / "model")
        yield hub


@pytest.mark.parametrize("outage", [503, "hangs up"])
def test_a_model_is_fetched_once_the_hub_is_back(outage, hub, pauses):
    hub.outage = outage
    pauses.then = lambda: setattr(hub, "outage", None)
    assert (call_with_retries(fetch_folder, "ada/model") / "config.json").read_text() == "{}"
    assert len(pauses.seconds) == 3


def test_a_wait_with_a_limit_ends_with_the_reason(hub, pauses):
    hub.outage = 503
    with pytest.raises(CheckpointError, match="could not be fetched"):
        call_with_retries(fetch_folder, "ada/model", timeout=2)
    assert pauses.seconds == [1, 2]


def test_a_mistyped_model_ends_the_start_at_once(hub, pauses):
    with pytest.raises(CheckpointError, match="neither a folder here nor a model"):
        call_with_retries(fetch_folder, "ada/modle")
    assert pauses.seconds == []
