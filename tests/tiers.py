"""Check that the Makefile's tiers run every test, and none twice: `python -m tests.tiers`, which is part of `make check`."""

import io
import re
import shlex
import subprocess
import sys
from collections import Counter
from contextlib import redirect_stdout

import pytest

TIERS = ("test", "test-ci", "test-slow", "test-torchvision", "test-cluster", "test-image", "test-kuberay", "test-cuda")


class Selection:
    """A plugin that keeps the names of the tests that would run."""

    def pytest_collection_finish(self, session):
        self.tests = [item.nodeid for item in session.items]


def collect(*arguments):
    selection = Selection()
    with redirect_stdout(io.StringIO()) as output:
        code = pytest.main([*arguments, "--collect-only", "-qq"], plugins=[selection])
    if code:
        sys.exit(output.getvalue())
    return selection.tests


def arguments_of(tier):
    recipe = subprocess.run(["make", "--dry-run", tier], capture_output=True, text=True, check=True).stdout
    (arguments,) = re.findall(r"/pytest (.*)", recipe)
    return shlex.split(arguments)


def main():
    runs = Counter(dict.fromkeys(collect("-m", ""), 0))
    for tier in TIERS:
        tests = collect(*arguments_of(tier))
        runs.update(tests)
        sys.stdout.write(f"make {tier}: {len(tests)} of {len(runs)} tests\n")
    if wrong := [f"{test} is in {count} tiers" for test, count in runs.items() if count != 1]:
        sys.exit("\n".join([*wrong, "each test belongs in one tier: see CONTRIBUTING.md"]))


if __name__ == "__main__":
    main()
