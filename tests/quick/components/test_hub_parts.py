"""Parts of ended downloads are deleted, and those of running ones stay."""

import os
from types import SimpleNamespace

import pytest
from huggingface_hub.utils import WeakFileLock

from aiprod_components.hub import partial_downloads
from aiprod_components.hub.partial_downloads import delete_partial_downloads
from aiprod_components.hub.repositories import cache_of, fetch_folder
from tests.support.hub import running_hub

PART = "abc.0123abcd.incomplete"


def write_part(repository, name=PART, *, written=1):
    (part := repository / "blobs" / name).parent.mkdir(parents=True, exist_ok=True)
    part.write_bytes(b"x" * 1000)
    os.utime(part, (written, written))
    return part


@pytest.fixture
def clock(monkeypatch):
    """A clock that only pauses move. Each one calls `meanwhile`."""

    def sleep(seconds):
        clock.now += seconds
        clock.meanwhile()

    clock = SimpleNamespace(now=1000, time=lambda: clock.now, sleep=sleep, meanwhile=lambda: None)
    monkeypatch.setattr(partial_downloads, "time", clock)
    return clock


def test_a_fetch_finds_the_room_that_an_ended_download_took(tmp_path, monkeypatch):
    (tmp_path / "model").mkdir()
    (tmp_path / "model/config.json").write_text("{}")
    with running_hub(tmp_path / "cache", monkeypatch) as hub:
        hub.publish("ada/model", tmp_path / "model")
        ended, resumable = write_part(cache_of("ada/other")), write_part(cache_of("ada/other"), "abc.incomplete")
        monkeypatch.setattr("shutil.disk_usage", lambda folder: SimpleNamespace(free=0 if ended.exists() else 10**9))
        assert (fetch_folder("ada/model") / "config.json").is_file() and resumable.exists()


def test_a_stalled_download_that_holds_its_lock_stays_and_counts(tmp_path):
    part = write_part(tmp_path / "models--a--b")
    (locks := tmp_path / ".locks/models--a--b").mkdir(parents=True)
    with WeakFileLock(locks / "abc.lock"):
        assert delete_partial_downloads(tmp_path / "models--a--b") == 1000
    assert delete_partial_downloads(tmp_path / "models--a--b") == 0 and not part.exists()


def test_a_part_that_grows_without_a_visible_lock_stays(tmp_path, clock):
    part = write_part(tmp_path / "models--a--b", written=clock.now)
    clock.meanwhile = lambda: clock.now > 1010 and part.write_bytes(b"x" * 2000)
    assert delete_partial_downloads(tmp_path / "models--a--b") == 2000


@pytest.mark.parametrize("written", [1000, 9999], ids=["now", "by a clock that is ahead"])
def test_parts_that_were_just_left_are_deleted_after_one_wait(tmp_path, clock, written):
    parts = [write_part(tmp_path / "models--a--b", f"{name}.0123abcd.incomplete", written=written) for name in "abc"]
    delete_partial_downloads(tmp_path / "models--a--b")
    assert not any(part.exists() for part in parts) and clock.now == pytest.approx(1020, abs=1)
