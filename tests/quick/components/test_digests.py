"""Large files are hashed whole and once, whoever asks."""

import hashlib
import os
import shutil
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from aiprod_components.errors import CheckpointError
from aiprod_components.files import digests
from aiprod_components.files.digests import Digests, check_as_hashed, digest_of_file, hashed_bytes, only_planning, store_beside

SIZE = 3 << 20
ZEROS = hashlib.sha256(bytes(SIZE)).hexdigest()


@pytest.fixture
def file(tmp_path, monkeypatch):
    monkeypatch.setattr(digests, "LARGE_FILE_BYTES", SIZE)
    monkeypatch.setenv("AIPROD_START_CACHE", str(tmp_path / "cache"))
    (tmp_path / "model/vae").mkdir(parents=True)
    (file := tmp_path / "model/vae/weights.safetensors").write_bytes(bytes(SIZE))
    return file


def read_by(call):
    """Return a call's result, and whether it has hashed anything."""
    before = hashed_bytes()
    return call(), hashed_bytes() > before


def edit(file):
    """Change one byte, and restore the time of change."""
    status = file.stat()
    time.sleep(0.02)  # one tick of the file system's clock
    with file.open("r+b") as content:
        content.seek(SIZE // 3)
        content.write(b"\1")
    os.utime(file, ns=(status.st_atime_ns, status.st_mtime_ns))


def test_a_second_start_reads_nothing_until_the_file_changes(file, tmp_path):
    assert read_by(lambda: Digests(tmp_path / "cache").of(file)) == (ZEROS, True)
    assert read_by(lambda: Digests(tmp_path / "cache").of(file)) == (ZEROS, False)
    edit(file)
    assert Digests(tmp_path / "cache").of(file) == hashlib.sha256(file.read_bytes()).hexdigest()


def test_replicas_that_start_together_hash_each_file_once(file, tmp_path):
    files = [file, *(shutil.copy(file, file.with_name(f"{number}.safetensors")) for number in range(3))]
    with ThreadPoolExecutor(8) as replicas:
        found = list(replicas.map(lambda _: Digests(tmp_path / "cache").of_all(files), range(8)))
    (listed,) = (tmp_path / "cache").glob("*.jsonl")
    assert found == [[ZEROS] * 4] * 8 and listed.read_text().count(ZEROS) == 4


def test_without_a_cache_that_can_be_written_the_temporary_folder_serves(file, tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    for home, is_read in (("one", True), ("other", False)):
        monkeypatch.setenv("AIPROD_START_CACHE", str(file / home))
        assert read_by(lambda: digest_of_file(file)) == (ZEROS, is_read)


def test_a_pod_with_a_fresh_cache_finds_the_digests_beside_the_weights(file, tmp_path):
    store_beside([file])
    mounted = (tmp_path / "model").rename(tmp_path / "mounted") / "vae" / file.name
    assert read_by(lambda: Digests().of(mounted)) == (ZEROS, False)
    edit(mounted)
    assert Digests().of(mounted) != ZEROS


@pytest.mark.parametrize("place", ["cache", "local folder"])
def test_the_hubs_digest_counts_until_the_file_changes(place, file, tmp_path):
    if place == "cache":
        (tmp_path / "blobs").mkdir()
        file.symlink_to(file.rename(tmp_path / "blobs" / ZEROS))
    else:
        (note := tmp_path / f"model/.cache/huggingface/download/vae/{file.name}.metadata").parent.mkdir(parents=True)
        note.write_text(f"{'c' * 40}\n{ZEROS}\n{file.stat().st_ctime + 0.001}\n")
    assert read_by(lambda: digest_of_file(file)) == (ZEROS, False)
    edit(file)
    assert digest_of_file(file) != ZEROS


def test_planning_reads_no_large_file_and_leaves_no_wrong_digest(file):
    with only_planning():
        assert not read_by(lambda: digest_of_file(file))[1]
    assert digest_of_file(file) == ZEROS


def test_a_model_that_is_loaded_late_must_be_the_one_that_was_hashed(file):
    digest_of_file(file)
    file.chmod(0o400)
    check_as_hashed(file.parent)
    file.chmod(0o600)
    edit(file)
    for _ in range(2):
        with pytest.raises(CheckpointError, match="restart"):
            check_as_hashed(file.parent)
