"""A real, small disk that a test can fill."""

import shutil
import subprocess
from contextlib import contextmanager, suppress

import pytest


@contextmanager
def small_disk(folder, *, megabytes=16):
    """Mount a tmpfs on a new folder. Skips the test where that is not allowed."""
    folder.mkdir()
    mount = ["mount", "-t", "tmpfs", "-o", f"size={megabytes}m", "tmpfs", folder]
    if shutil.which("mount") is None or subprocess.run(mount, capture_output=True, check=False).returncode:
        pytest.skip("a tmpfs cannot be mounted here")
    try:
        yield folder
    finally:
        subprocess.run(["umount", "--lazy", folder], check=True)


def fill(disk, *, leaving=0):
    """Take the free space of a small disk, as another program would."""
    assert disk.is_mount()
    with (disk / "filler").open("ab", buffering=0) as filler, suppress(OSError):
        filler.write(bytes(shutil.disk_usage(disk).free - leaving))
