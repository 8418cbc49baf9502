"""Threads follow the container. Files stand in for the kernel's cgroups."""

import os

import pytest

from aiprod_components.devices import cores
from aiprod_components.devices.vae_memory import total_bytes
from tests.support.fresh import run_fresh

V1 = "4:memory:/other\n3:cpu,cpuacct:/docker/a1"


def of_v1(quota):
    return {"cpu,cpuacct/cpu.cfs_quota_us": quota, "cpu,cpuacct/cpu.cfs_period_us": 100000}


MACHINES = {
    "no cgroups": ("", {}, 4),
    "no quota": ("0::/", {"cpu.max": "max 100000"}, 4),
    "a fraction": ("0::/", {"cpu.max": "150000 100000"}, 2),
    "more than the affinity": ("0::/", {"cpu.max": "800000 100000"}, 4),
    "a parent's quota": ("0::/a/b", {"a/cpu.max": "300000 100000", "a/b/cpu.max": "max 100000"}, 3),
    "v1": (V1, of_v1(50000), 1),
    "v1 without a quota": (V1, of_v1(-1), 4),
}


UNLIMITED_V1 = 2**63 - 4096
WITH_2000_BYTES = {
    "a container": ("0::/", {"memory.max": 2000}),
    "a Slurm job": ("0::/job/step/task", {"job/memory.max": 2000, "job/step/memory.max": 3000, "job/step/task/memory.max": "max"}),
    "a throttled service": ("0::/unit", {"unit/memory.high": 2000, "unit/memory.max": "max"}),
    "a container in v1": (V1, {"memory/memory.limit_in_bytes": 2000}),
    "a Slurm job in v1": (
        "4:memory:/job/step\n3:cpu:/other",
        {
            "memory/job/memory.limit_in_bytes": 2000,
            "memory/job/step/memory.limit_in_bytes": UNLIMITED_V1,
            "memory/other/memory.limit_in_bytes": 1000,
        },
    ),
}


def enter_cgroups(own, files, tmp_path, monkeypatch):
    for name, text in {"own": own, **files}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(str(text))
    monkeypatch.setattr(cores, "CGROUPS", tmp_path)
    monkeypatch.setattr(cores, "OWN_CGROUPS", tmp_path / "own")


@pytest.mark.parametrize("machine", MACHINES)
def test_the_cores_are_the_least_of_affinity_and_quotas(machine, tmp_path, monkeypatch):
    own, files, expected = MACHINES[machine]
    enter_cgroups(own, files, tmp_path, monkeypatch)
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: {0, 1, 2, 3}, raising=False)
    assert cores.usable_cores() == cores.cap_threads(64) == expected


@pytest.mark.parametrize("machine", WITH_2000_BYTES)
def test_the_ram_is_the_lowest_limit_of_the_own_cgroup_and_its_parents(machine, tmp_path, monkeypatch):
    enter_cgroups(*WITH_2000_BYTES[machine], tmp_path, monkeypatch)
    assert total_bytes() == 2000


@pytest.mark.parametrize("package", ["aiprod", "aiprod_components", "deployments"])
def test_each_package_lets_waiting_threads_sleep_before_torch_is_loaded(package):
    script = f"import os, sys, {package}; print(os.environ['OMP_WAIT_POLICY'], 'torch' in sys.modules)"
    assert run_fresh(script).stdout.split() == ["PASSIVE", "False"]


@pytest.fixture
def with_one_cpu(tmp_path):
    """The first lines of a script whose container has a quota of one CPU."""
    (tmp_path / "cpu.max").write_text("100000 100000\n")
    return f"from aiprod_components.devices import cores; cores.CGROUPS = cores.Path({str(tmp_path)!r})\n"


@pytest.mark.parametrize("entry", ["aiprod.cli.main", pytest.param("aiprod", marks=pytest.mark.slow)])
def test_torch_starts_with_the_containers_cores(entry, with_one_cpu):
    script = f"import {entry}, torch; print(torch.get_num_threads())"
    assert run_fresh(with_one_cpu + script).stdout == "1\n"


def test_a_server_inherits_only_the_users_own_thread_count(with_one_cpu):
    script = with_one_cpu + "from aiprod.cli.serving.server_setup import child_environment\n"
    script += "print(child_environment().get('OMP_NUM_THREADS'))"
    assert run_fresh(script).stdout == "None\n"
    assert run_fresh(script, OMP_NUM_THREADS=3).stdout == "3\n"
