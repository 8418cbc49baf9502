"""`threads: auto`: a stage's threads follow what the other stages of its machine do."""

import multiprocessing
import os
import sys
import tempfile
from functools import partial
from types import SimpleNamespace

import pytest
import torch
from pydantic import ValidationError

from deployments.config.settings import StageConfig
from deployments.config.view import ServeConfig
from deployments.config.waiting_threads import spin_wait_environment
from deployments.replica.execution import other_programs
from deployments.replica.execution.cpu_threads import CpuThreads, yield_to_later_stages
from deployments.replica.execution.stage_thread import StageThread
from deployments.replica.execution.task import Task
from deployments.replica.progress import CallProgress
from tests.support.threads import torch_threads

pytestmark = pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")  # the children only lock a file
FORK = multiprocessing.get_context("fork")


@pytest.fixture(autouse=True)
def _machine_of_four_cores(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: {0, 1, 2, 3}, raising=False)
    monkeypatch.setattr("aiprod_components.devices.cores.CGROUPS", tmp_path)
    monkeypatch.setattr(other_programs, "CPU_TIMES", tmp_path / "stat")
    with torch_threads(torch.get_num_threads()):
        yield


@pytest.fixture
def start_other():
    """Give a function that lets another stage begin to work, and returns its process and the threads that it took."""

    def work(pipe):
        torch.set_num_threads = pipe.send
        pipe.recv()
        share = CpuThreads()
        share.choose("auto")
        share.adjust()
        pipe.send(None)
        pipe.recv()

    # Forked here, since a child of the stage's thread can hang in a process that has other threads.
    pipes = [FORK.Pipe() for _ in range(4)]
    processes = [FORK.Process(target=work, args=[there], daemon=True) for _, there in pipes]
    for process in processes:
        process.start()
    idle = zip(processes, pipes, strict=True)

    def start():
        process, (here, _) = next(idle)
        here.send("begin")
        return process, list(iter(here.recv, None))[-1]

    yield start
    for process in processes:
        process.kill()
        process.join()


class Watching:
    """A stage that does something in each part of a call, and returns its threads at the start and after each part."""

    def run(self, parts, progress):
        seen = [torch.get_num_threads()]
        for done, part in enumerate(parts, start=1):
            part()
            progress.advance(done, len(parts))
            seen.append(torch.get_num_threads())
        return seen


def threads_during(*parts, threads="auto"):
    thread = StageThread("watching")
    thread.set_threads(threads)
    return thread.submit_task(Task(parts, Watching, progress=CallProgress())).result(20)


def test_a_lone_stage_has_all_cores_and_shares_them_as_others_begin(start_other):
    assert threads_during(*[start_other] * 4) == [4, 2, 1, 1, 1]


def test_the_cores_of_a_stage_that_dies_come_back(start_other):
    other, _ = start_other()
    assert threads_during(other.kill, other.join)[::2] == [2, 4]


def test_an_idle_stage_leaves_its_cores_to_the_others(start_other):
    share = CpuThreads()
    share.choose("auto")
    share.adjust()
    other, beside = start_other()
    other.kill()
    other.join()
    share.release()
    assert (beside, start_other()[1]) == (2, 4)


@pytest.fixture
def second(monkeypatch):
    """Give a stand-in for the kernel's clocks: a function that lets a second pass, in which this process and others use so many cores."""
    clock = SimpleNamespace(now=0.0, own=0.0, others=0.0)

    def pass_second(*, own=0.0, others=0.0):
        clock.now += 1
        clock.own += own
        clock.others += others
        ticks = os.sysconf("SC_CLK_TCK")
        rows = {"cpu0": clock.own, "cpu3": clock.others, "cpu7": clock.now}  # the last is not one of this process's cores
        other_programs.CPU_TIMES.write_text("".join(f"{name} {round(used * ticks)} 0 0 99 0\n" for name, used in rows.items()))

    monkeypatch.setattr(other_programs, "time", SimpleNamespace(monotonic=lambda: clock.now, process_time=lambda: clock.own))
    pass_second()
    return pass_second


def test_a_stage_leaves_out_the_cores_of_other_programs_while_they_are_busy(second):
    loads = [(3.7, 0.3), (3, 1), (1, 3), (1, 0)]
    assert threads_during(*(partial(second, own=own, others=others) for own, others in loads)) == [4, 4, 3, 1, 4]


def test_another_stage_does_not_count_as_a_program_too(second, start_other):
    assert threads_during(start_other, partial(second, own=2, others=2)) == [4, 2, 2]


@pytest.mark.parametrize(("during", "between", "threads"), [(2, 2, 2), (2, 0, 4), (0, 4, 4)])
def test_a_call_begins_with_the_cores_that_the_last_one_had_unless_the_machine_is_idle_again(during, between, threads, second):
    share = CpuThreads()
    share.choose("auto")
    share.adjust()
    second(own=4 - during, others=during)
    share.release()
    second(others=between)
    share.adjust()
    assert share.threads == threads
    share.release()


def test_a_number_of_threads_stays(start_other):
    assert threads_during(start_other, threads=3) == [3, 3]


def test_without_a_temporary_folder_a_stage_takes_all_cores(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    assert threads_during() == [4]


@pytest.mark.parametrize("given", [0, "all"])
def test_other_values_are_refused_with_both_ways_out(given):
    with pytest.raises(ValidationError, match=rf"1 to 1024.*auto, got {given!r}"):
        StageConfig.model_validate({"threads": given})


@pytest.mark.parametrize(("threads", "spins"), [(("auto", 1), True), (("auto", 2), False), ((1, 1), False)])
def test_threads_spin_only_where_no_stage_keeps_several_beside_others(threads, spins):
    deployments = [{"name": "denoiser", "user_config": {"threads": each}} for each in threads]
    assert bool(spin_wait_environment(ServeConfig({"applications": [{"deployments": [*deployments, {"name": "ingress"}]}, {}]}))) is spins


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has a niceness for each thread")
def test_earlier_stages_yield_the_cores_to_later_ones_in_their_computing_thread_alone():
    def niceness(*stages):
        thread = StageThread("stage")
        thread.submit(yield_to_later_stages, stages)
        return thread.submit(os.nice, 0).result()

    if (own := os.nice(0)) > 12:
        pytest.skip("this process has almost the lowest priority already")
    assert niceness("denoiser") > niceness("refiner") > niceness("vae_decoder") == own
    assert niceness("denoiser", "vae_decoder") == os.nice(0) == own
