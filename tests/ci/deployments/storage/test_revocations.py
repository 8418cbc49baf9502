"""A revoked API key stays revoked when an older backup of the database is restored."""

import asyncio

import pytest

from aiprod_components.errors import StoreRefusedError, StoreUnavailableError
from deployments.dispatcher.known_stages import KnownStages
from deployments.dispatcher.maintenance import Maintenance
from deployments.dispatcher.telemetry import DispatcherTelemetry
from deployments.head.cluster import RAY
from deployments.storage.artifacts import ArtifactStore
from tests.support.commands import refused
from tests.support.storage import Site


def create_key(site, tenant="acme"):
    secret, record = site.api.storage.keys.create(tenant, "", ["read"], None)
    return secret, record.id


def accepts(site, secret):
    return site.api.client(secret).get("/v1/videos").is_success


def maintain(site):
    maintenance = Maintenance(site.api.args, site.api.storage, DispatcherTelemetry("one"), cluster=RAY, stages=KnownStages({}, RAY))
    assert maintenance.synchronize_revocations in dict(maintenance.rounds)
    asyncio.run(maintenance.synchronize_revocations())


@pytest.mark.parametrize("command", ["keys revoke {}", "keys clear --yes", "tenants erase acme --yes"])
def test_a_key_that_a_command_has_ended_stays_revoked(site, tmp_path, command):
    (leaked, key_id), (other, _) = create_key(site), create_key(site, "other")
    backup = site.back_up(tmp_path / "backup")
    assert site.run(*command.format(key_id).split()).exit_code == 0
    site.pass_hours()
    assert site.run("storage", "prune", "--yes").exit_code == 0
    site.restore(backup)
    site.start()
    assert not accepts(site, leaked)
    assert accepts(site, other) is ("clear" not in command)


def test_the_server_records_what_a_command_without_the_store_has_revoked(site, tmp_path):
    leaked, key_id = create_key(site)
    backup = site.back_up(tmp_path / "backup")
    container = Site(tmp_path / "container", database=site.api.args.database_url)
    assert "--config" in refused(container.run("keys", "clear", "--yes"), code=2)
    assert container.run("keys", "revoke", key_id).exit_code == 0
    maintain(site)
    site.restore(backup)
    site.start()
    assert not accepts(site, leaked)


@pytest.mark.parametrize("failing", ["get", "keys_under"])
def test_a_store_that_is_away_at_the_start_revokes_the_key_when_it_is_back(site, tmp_path, monkeypatch, failing):
    def fail(store, key):
        raise StoreUnavailableError("away")

    leaked, key_id = create_key(site)
    backup = site.back_up(tmp_path / "backup")
    site.run("keys", "revoke", key_id)
    site.restore(backup)
    with monkeypatch.context() as patch:
        patch.setattr(ArtifactStore, failing, fail)
        site.start()
    maintain(site)
    assert not accepts(site, leaked)


def test_a_database_that_has_lost_the_store_revokes_no_key_of_its_successor(site, tmp_path):
    secret, key_id = create_key(site)
    successor = Site(site.folder, database=f"sqlite:///{site.back_up(tmp_path / 'restored')}")
    successor.run("storage", "adopt")
    assert site.run("keys", "revoke", key_id).exit_code == 0
    with pytest.raises(StoreRefusedError):
        maintain(site)
    successor.start()
    assert accepts(successor, secret)
    successor.stop()


def test_a_running_server_asks_the_store_only_for_a_new_revocation(site, monkeypatch):
    asked = []
    for name in ("keys_under", "put"):
        method = getattr(ArtifactStore, name)
        monkeypatch.setattr(ArtifactStore, name, lambda *args, name=name, method=method: (asked.append(name), method(*args))[1])
    revocations = site.api.storage.revocations
    revocations.synchronize()
    assert asked == []
    _, key_id = create_key(site)
    revocations.synchronize()
    site.api.storage.keys.revoke(key_id)
    revocations.synchronize()
    revocations.synchronize()
    assert asked == ["keys_under", "put"]
