"""The start cache keeps its limits, and whatever is wrong with it only costs time."""

import errno
import os
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from types import SimpleNamespace

import pytest

from aiprod_components import start_cache
from aiprod_components.errors import ConfigError

SIZE = 100_000
CONTENT = bytes(range(250)) * (SIZE // 250)


@pytest.fixture
def cache(tmp_path, monkeypatch):
    """Room for two entries, on a disk with room for ten beside its free share."""
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(total=100 * SIZE, free=30 * SIZE))
    return start_cache.StartCache(tmp_path / "cache", 2.5 * SIZE)


def fetch(cache, name="a", make=lambda: [CONTENT]):
    return cache.fetch(name * 64, make, size=SIZE)


def kept(cache):
    return "".join(sorted(file.name[0] for file in cache.folder.iterdir() if file.stat().st_size))


def make_old(cache):
    for number, file in enumerate(sorted(cache.folder.iterdir())):
        os.utime(file, (number, number))


def test_eight_starts_at_once_compute_an_entry_once(cache):
    together = threading.Barrier(8, timeout=60)
    made = []

    def start(number):
        together.wait()
        return fetch(cache, make=lambda: made.append(number) or [CONTENT])

    with ThreadPoolExecutor(8) as pool:
        assert list(pool.map(start, range(8))) == [CONTENT] * 8
    assert len(made) == 1


@pytest.mark.parametrize("damage", [lambda _: b"", lambda data: data[:-1], lambda data: data[:500] + b"x" + data[501:]])
def test_a_damaged_entry_is_replaced(damage, cache):
    fetch(cache)
    (file,) = cache.folder.glob("*.entry")
    file.write_bytes(damage(file.read_bytes()))
    assert fetch(cache) == CONTENT == fetch(cache, make=pytest.fail)


def test_a_change_in_memory_does_not_reach_the_next_start(cache):
    fetch(cache)[0] = 9
    assert fetch(cache, make=pytest.fail) == CONTENT


def test_the_oldest_entry_leaves_unless_it_is_recent_or_mapped(cache):
    fetch(cache, "a")
    mapped = fetch(cache, "b")
    (cache.folder / "x.entry").write_text("not ours")
    assert fetch(cache, "c") is None
    make_old(cache)
    assert fetch(cache, "c") and kept(cache) == "bcx"
    make_old(cache)
    assert fetch(cache, "d") == mapped and kept(cache) == "bdx"


def test_the_reserve_of_the_disk_stays_free(cache):
    assert fetch(replace(cache, reserve=9.5 * SIZE)) is None
    assert fetch(replace(cache, reserve=8.5 * SIZE)) == CONTENT


@pytest.mark.parametrize("tight", [{"limit": 1.5 * SIZE}, {"reserve": 8.5 * SIZE}])
def test_an_entry_counts_while_it_is_written(tight, cache):
    cache = replace(cache, **tight)
    fetch(cache, "a", lambda: [fetch(cache, "b") or CONTENT])
    assert kept(cache) == "a"


def test_a_writer_that_hangs_is_not_waited_for(cache, monkeypatch):
    monkeypatch.setattr(start_cache, "STALLED_SECONDS", 0)
    assert fetch(cache, make=lambda: [fetch(cache, make=pytest.fail) or CONTENT]) == CONTENT


def test_a_killed_writer_and_a_full_disk_leave_nothing(cache):
    def fill():
        yield CONTENT[:10]
        raise OSError(errno.ENOSPC, "full")

    cache.folder.mkdir()
    (cache.folder / f"{'a' * 64}.killed.part").write_bytes(CONTENT)
    assert fetch(cache, make=fill) is None and not kept(cache)


def test_a_folder_that_cannot_be_written_keeps_nothing(cache):
    cache.folder.touch()
    assert fetch(cache) is None


def test_a_pod_has_a_cache_only_with_a_limit_of_its_own(monkeypatch):
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    monkeypatch.delenv(start_cache.LIMIT_VARIABLE)
    assert start_cache.start_cache().limit == 0
    monkeypatch.setenv(start_cache.LIMIT_VARIABLE, "60")
    assert start_cache.start_cache().limit == 60e9


@pytest.mark.parametrize("size", ["50GB", "-1", "nan"])
def test_a_wrong_limit_is_refused(size, monkeypatch):
    monkeypatch.setenv(start_cache.LIMIT_VARIABLE, size)
    with pytest.raises(ConfigError, match=size) as caught:
        start_cache.start_cache()
    assert caught.value.field == start_cache.LIMIT_VARIABLE
