"""The environment of the Ray cluster that a command starts."""

import pytest

from aiprod.cli.serving.local_server import private_cluster_environment


def test_the_user_chooses_the_niceness_of_workers_but_not_whether_they_need_a_token(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("RAY_worker_niceness", raising=False)
    assert private_cluster_environment()["RAY_worker_niceness"] == "0"
    monkeypatch.setenv("RAY_worker_niceness", "15")
    monkeypatch.setenv("RAY_AUTH_MODE", "disabled")
    assert (private_cluster_environment()["RAY_worker_niceness"], private_cluster_environment()["RAY_AUTH_MODE"]) == ("15", "token")


def test_the_token_is_drawn_unless_the_operator_gives_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RAY_AUTH_TOKEN", "")
    assert private_cluster_environment()["RAY_AUTH_TOKEN"] != private_cluster_environment()["RAY_AUTH_TOKEN"]
    monkeypatch.setenv("RAY_AUTH_TOKEN", "the operator's")
    assert private_cluster_environment()["RAY_AUTH_TOKEN"] == "the operator's"
