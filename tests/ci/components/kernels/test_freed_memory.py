"""Freed memory serves the next tensors."""

import platform
import subprocess
import sys

import pytest

# In a process of its own, since the setting lasts. It prints the pages that the system cleared for the last of three rounds.
ROUNDS = """
import resource, sys, threading
from aiprod_components.kernels.freed_memory import keep_freed_memory

def work():
    for _ in range(3):
        before = resource.getrusage(resource.RUSAGE_SELF).ru_minflt
        blocks = [bytearray(b"x") * 20_000_000 for _ in range(5)]
        del blocks
    print(resource.getrusage(resource.RUSAGE_SELF).ru_minflt - before)

if sys.argv[1] == "keep":
    keep_freed_memory()
threading.Thread(target=work).start()
"""


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="other C libraries have no such setting")
def test_a_thread_gets_the_memory_that_it_freed_without_new_pages():
    usual, kept = (int(subprocess.check_output([sys.executable, "-c", ROUNDS, way])) for way in ("usual", "keep"))

    assert kept <= usual / 10
