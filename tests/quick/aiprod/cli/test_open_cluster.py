"""A command with `--workers` joins no Ray cluster that is open only by default."""

import pytest
import ray

from aiprod.training.on_ray.worker_cluster import worker_cluster
from aiprod_components.errors import ConfigError


@pytest.fixture
def connections(monkeypatch):
    """A stand-in for the cluster at RAY_ADDRESS, which only notes each connection."""
    made = []
    monkeypatch.setenv("RAY_ADDRESS", "head:6379")
    monkeypatch.setattr(ray, "init", lambda **options: made.append(options))
    monkeypatch.setattr(ray, "shutdown", lambda: None)
    return made


def test_a_cluster_without_a_token_is_refused_before_any_work_is_sent(connections, monkeypatch):
    monkeypatch.delenv("RAY_AUTH_MODE")
    with pytest.raises(ConfigError, match=r"RAY_AUTH_MODE=token.*RAY_AUTH_MODE=disabled"), worker_cluster(2, uses_gpu=False):
        pass
    assert connections == []


@pytest.mark.parametrize("mode", ["token", "disabled"])
def test_both_ways_out_join_the_cluster(mode, connections, monkeypatch):
    monkeypatch.setenv("RAY_AUTH_MODE", mode)
    with worker_cluster(2, uses_gpu=False):
        assert len(connections) == 1
