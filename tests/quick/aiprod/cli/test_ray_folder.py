"""Test where a local cluster keeps Ray's files, who removes them, and what `/readyz` says when they are gone."""

import os
import shlex
import shutil
import subprocess
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

import pytest

from aiprod.cli.serving import ray_folder as module
from aiprod.cli.serving.ray_folder import HOST_FILE, ray_folder
from aiprod.cli.serving.server_setup import ServerError
from deployments.jobs.db import sqlite_engine
from testbed.servers.api import READER, IdleCluster, make_api


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    for name in ("home", "temp", "links"):
        (tmp_path / name).mkdir()
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    monkeypatch.delenv("RAY_TMPDIR", raising=False)
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "temp"))
    monkeypatch.setattr(module, "SHORT_TEMP", tmp_path / "links")
    monkeypatch.setattr(module, "MIN_FREE_BYTES", 0)
    return tmp_path / "home"


def abandoned() -> Path:
    """Return a folder that stays as after a kill: it is there, and nobody holds its lock."""
    with suppress(ServerError), ray_folder() as folder:
        (folder.path / "ray").mkdir()
        raise ServerError
    assert folder.path.exists()
    return folder.path


def test_a_start_removes_abandoned_folders_and_no_others(home):
    with ray_folder() as running:
        of_another_machine = abandoned()
        (of_another_machine / HOST_FILE).write_text(f"elsewhere {of_another_machine.name}")
        (foreign := home / ".aiprod/notes").mkdir()
        abandoned()
        with ray_folder() as second:
            assert set((home / ".aiprod").iterdir()) == {running.path, second.path, of_another_machine, foreign}


def test_logs_that_the_user_has_saved_under_another_name_stay(home):
    saved = abandoned().rename(home / ".aiprod/crash-of-monday")
    with ray_folder():
        assert (saved / "ray").exists()


def test_a_folder_stays_while_a_child_holds_its_lock():
    with suppress(ServerError), ray_folder() as folder:
        (folder.path / "ray").mkdir()
        inherited = os.dup(folder.locks[0])
        raise ServerError
    with ray_folder():
        assert folder.path.exists()
    os.close(inherited)


@pytest.mark.parametrize("trouble", ["missing", "full", "nfs"])
def test_the_temporary_folder_stands_in_for_an_unfit_home(trouble, home, tmp_path, monkeypatch):
    if trouble == "missing":
        home.rmdir()
    elif trouble == "full":
        monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=-1))
    else:
        monkeypatch.setattr(sqlite_engine, "file_system", lambda _: "nfs4")
    with ray_folder() as folder:
        assert folder.path.parent == tmp_path / "temp"


@pytest.mark.parametrize("user", ["o'brien", "DOMAIN\\alice", "mary ann"])
def test_the_path_survives_the_command_line_of_rays_workers(user, home, monkeypatch):
    """Ray quotes that command line by the rules of Windows, and its raylet splits it by those of POSIX."""
    (home / user).mkdir()
    monkeypatch.setenv("HOME", str(home / user))
    monkeypatch.setattr(module, "MAX_PATH_LENGTH", 1000)
    with ray_folder() as folder:
        assert shlex.split(subprocess.list2cmdline([folder.short_path])) == [str(folder.short_path)]


@pytest.mark.parametrize("removed", [None, "sockets/raylet", "sockets/plasma_store"])
def test_readyz_fails_once_rays_sockets_are_gone(removed, tmp_path):
    (session := tmp_path / "session").mkdir()
    (session / "sockets").mkdir()
    for name in ("raylet", "plasma_store"):
        (session / "sockets" / name).touch()
    cluster = IdleCluster(READER)
    cluster.session_folder = lambda: session
    api = make_api(tmp_path / "data", cluster=cluster)
    if removed:
        (session / removed).unlink()
    answer = api.client().get("/readyz")
    assert (answer.status_code, "restart the server" in answer.text) == ((503, True) if removed else (200, False))
