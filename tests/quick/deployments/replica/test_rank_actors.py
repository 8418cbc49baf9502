"""Test how a replica's placement group sets its number of ranks, and that it works alone without one."""

import os
import pickle
from types import SimpleNamespace

import pytest
import ray

from aiprod_components.errors import ConfigError
from deployments.local.start_progress import PROGRESS_FILE_VARIABLE
from deployments.replica import rank_actors
from deployments.replica.rank_actors import replica_ranks


def place(monkeypatch, *, bundles, strategy):
    monkeypatch.setattr(ray, "is_initialized", lambda: True)
    monkeypatch.setattr(rank_actors, "get_current_placement_group", lambda: SimpleNamespace(bundle_count=bundles))
    monkeypatch.setattr(rank_actors, "placement_group_table", lambda _group: {"strategy": strategy})


def test_a_replica_outside_of_a_cluster_works_alone_and_starts_none(monkeypatch):
    def start():
        raise AssertionError("it would start one")

    monkeypatch.setattr(ray, "is_initialized", lambda: False)
    monkeypatch.setattr(rank_actors, "get_current_placement_group", start)
    assert replica_ranks() is None


def test_a_rank_for_each_bundle(monkeypatch):
    place(monkeypatch, bundles=4, strategy="STRICT_PACK")
    found = replica_ranks()
    assert found.count == 4


def test_a_replica_with_one_bundle_works_alone(monkeypatch):
    place(monkeypatch, bundles=1, strategy="PACK")
    assert replica_ranks() is None


def test_ranks_on_several_nodes_are_refused(monkeypatch):
    place(monkeypatch, bundles=2, strategy="PACK")
    with pytest.raises(ConfigError, match=r"placement_group_strategy is PACK, .* make it STRICT_PACK"):
        replica_ranks()


def test_a_further_rank_reports_its_start(tmp_path, monkeypatch):
    os.utime(tmp_path, (0, 0))
    monkeypatch.setenv(PROGRESS_FILE_VARIABLE, str(tmp_path))
    monkeypatch.setattr(rank_actors, "granted_device", lambda: "cpu")
    rank_actors.RankActor(pickle.dumps(str), None)
    assert tmp_path.stat().st_mtime
