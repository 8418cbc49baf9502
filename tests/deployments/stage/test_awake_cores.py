"""A stage that computes on all cores keeps them awake, and only meanwhile."""

import os
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

import pytest

from deployments.stage.awake_cores import AwakeCores
from deployments.stage.progress import CallProgress
from deployments.stage.stage_thread import StageThread, Turn

CORES = sorted(os.sched_getaffinity(0))


def allows_lowest_priority():
    return not subprocess.call([sys.executable, "-c", "import os; os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))"])


pytestmark = pytest.mark.skipif(len(CORES) < 2 or os.nice(0) > 0 or not allows_lowest_priority(), reason="nothing would spin here")


def threads_here():
    return {int(each.name) for each in Path("/proc/self/task").iterdir()}


def spinning():
    """The cores of this process's threads of the lowest priority."""
    cores = []
    for thread in threads_here():
        with suppress(ProcessLookupError):
            if os.sched_getscheduler(thread) == os.SCHED_IDLE:
                cores += os.sched_getaffinity(thread)
    return sorted(cores)


def wait_until_none_spins():
    """On a busy core such a thread waits long for the moment in which it ends."""
    deadline = time.monotonic() + 120
    while spinning() and time.monotonic() < deadline:
        time.sleep(0.01)
    assert not spinning()


@pytest.fixture(autouse=True)
def _nothing_spins_afterwards():
    yield
    wait_until_none_spins()


class Looks:
    def run(self, call, progress):
        return spinning()


@pytest.mark.parametrize(("threads", "on_cpu", "awake"), [(len(CORES), True, CORES), (len(CORES) - 1, True, []), (len(CORES), False, [])])
def test_a_stage_keeps_each_core_awake_only_while_it_computes_on_all_of_them(threads, on_cpu, awake, monkeypatch):
    monkeypatch.setattr("torch.set_num_threads", lambda count: None)  # it would also be the count of later tests' threads
    thread = StageThread("looks")
    thread.set_threads(threads, computes_on_cpu=on_cpu).result()
    wait_until_none_spins()

    assert thread.answer(Turn(object(), Looks, progress=CallProgress())).result() == awake


def test_quick_calls_in_a_row_never_have_more_than_one_thread_on_a_core():
    cores = AwakeCores()
    cores.choose(len(CORES))

    for _ in range(200):
        with cores.keep():
            now = spinning()
        assert len(now) == len(set(now))


def test_nothing_spins_where_the_system_refuses_the_lowest_priority(monkeypatch):
    cores, before = AwakeCores(), threads_here()
    cores.choose(len(CORES))
    monkeypatch.setattr(os, "SCHED_IDLE", 99)

    with cores.keep():
        deadline = time.monotonic() + 120
        while (new := threads_here() - before) and time.monotonic() < deadline:
            time.sleep(0.01)

    assert not new
