"""Workers that one process forks: each has its own environment, folder and arguments, and all end with their raylet."""

import os
import shlex
import subprocess
import time

import psutil
import pytest

from aiprod_components.architectures import ARCHITECTURES
from deployments.forked_workers import PRELOADED, runtime_env
from deployments.training import MODULES
from tests.graph import ROOT

WORKER = """
import os, sys
ready = "torch" in sys.modules
import ray
drawn = ray.ObjectRef.from_random().hex()
print(os.getppid(), drawn, ready, os.environ["MARK"], os.getcwd(), sys.flags.no_user_site, sys.argv[1:], flush=True)
"""


@pytest.fixture(scope="module")
def raylet():
    """A process that lives as long as the module: workers' servers look at nothing else of a raylet."""
    process = subprocess.Popen(["sleep", "600"])
    yield process
    process.kill()
    process.wait()


@pytest.fixture(scope="module")
def sockets(tmp_path_factory):
    return tmp_path_factory.mktemp("s")


def run_worker(folder, *, raylet, cwd, mark, modules=("json",)):
    """Workers' own modules take seconds to import, and matter to one test."""
    script = cwd / "worker.py"
    script.write_text(WORKER)
    environment = {**os.environ, "RAY_RAYLET_PID": str(raylet.pid), "RAY_JOB_ID": "01000000", "PYTHONPATH": str(ROOT), "MARK": mark}
    # With -s, as where Python was started so or PYTHONNOUSERSITE is set.
    command = [*shlex.split(runtime_env(folder, modules)["py_executable"]), "-s", str(script), "--option"]
    with (cwd / "out").open("w") as out:
        subprocess.Popen(command, env=environment, cwd=cwd, stdout=out)  # the first one stays, as the server
        deadline = time.monotonic() + 300
        while not (said := (cwd / "out").read_text()):
            assert time.monotonic() < deadline
            time.sleep(0.05)
    return said.split(maxsplit=4)


pytestmark = pytest.mark.skipif(not runtime_env(ROOT, ()), reason="workers are not forked where there is a GPU, or no Linux")


def test_workers_of_one_environment_are_forked_from_one_process_with_an_output_each(raylet, sockets, tmp_path):
    modules = [*PRELOADED, *MODULES, *(module for each in ARCHITECTURES.values() for module in each.preloads), "of_a_missing_extra"]
    first, second = (run_worker(sockets, raylet=raylet, cwd=tmp_path, mark="one", modules=modules) for _ in range(2))
    assert first[0] == second[0] != str(os.getpid())
    assert first[2:] == second[2:] == ["True", "one", f"{tmp_path} 1 ['--option']\n"]
    assert first[1] != second[1], "workers whose ids are equal take each other's tasks"


def test_a_worker_of_another_environment_shares_no_imports_with_others(raylet, sockets, tmp_path):
    first, second = (run_worker(sockets, raylet=raylet, cwd=tmp_path, mark=mark) for mark in ("one", "two"))
    assert (first[3], second[3]) == ("one", "two")
    assert first[0] != second[0]


def test_a_server_that_was_killed_is_replaced(raylet, sockets, tmp_path):
    first = int(run_worker(sockets, raylet=raylet, cwd=tmp_path, mark="three")[0])
    psutil.Process(first).kill()
    second = int(run_worker(sockets, raylet=raylet, cwd=tmp_path, mark="three")[0])
    assert psutil.pid_exists(second)
    assert second != first


def test_the_process_that_workers_are_forked_from_ends_with_the_raylet(sockets, tmp_path):
    raylet = subprocess.Popen(["sleep", "600"])
    server = int(run_worker(sockets, raylet=raylet, cwd=tmp_path, mark="one")[0])
    raylet.kill()
    raylet.wait()
    deadline = time.monotonic() + 30
    while psutil.pid_exists(server) and psutil.Process(server).status() != psutil.STATUS_ZOMBIE:
        assert time.monotonic() < deadline
        time.sleep(0.05)
