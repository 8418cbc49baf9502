"""A pytest plugin that divides the slow tier into parts, so that each merge can run one.

`--slow-part=5` leaves out the slow tests of all other parts. `--slow-part=commit` chooses by the commit.
"""

import subprocess
from collections import defaultdict

import pytest

PARTS = 72  # enough that no part starts Ray for two tests
# Neighbouring cases share fixtures, so they stay together. A whole file could overfill its part.
CASES_TOGETHER = 4
CHOSEN = pytest.StashKey[int]()


def pytest_addoption(parser):
    choices = ["commit", *map(str, range(1, PARTS + 1))]
    parser.addoption("--slow-part", choices=choices, metavar="PART", help=f"1 to {PARTS}, or commit")


def pytest_configure(config):
    if part := config.getoption("slow_part"):
        config.stash[CHOSEN] = part_of_commit(config.rootpath) if part == "commit" else int(part)


def pytest_terminal_summary(terminalreporter, config):
    if part := config.stash.get(CHOSEN, None):
        terminalreporter.write_line(f"slow tier: part {part} of {PARTS}; repeat it with: make test-slow PART={part}")


@pytest.hookimpl(tryfirst=True)  # before -k and -m select, which must not move a test to another part
def pytest_collection_modifyitems(config, items):
    if chosen := config.stash.get(CHOSEN, None):
        parts = assign_parts([item for item in items if item.get_closest_marker("slow")])
        config.hook.pytest_deselected(items=[item for item, part in parts.items() if part != chosen])
        items[:] = [item for item in items if parts.get(item, chosen) == chosen]


def part_of_commit(root):
    """Give consecutive commits consecutive parts. A shallow clone cannot count them, so its hash decides."""

    def git(*arguments):
        try:
            return subprocess.check_output(["git", *arguments], cwd=root, text=True).strip()
        except (OSError, subprocess.CalledProcessError) as error:
            raise pytest.UsageError(f"git finds no commit in {root}; name a part, as in PART=1") from error

    if git("rev-parse", "--is-shallow-repository") == "true":
        return int(git("rev-parse", "HEAD"), 16) % PARTS + 1
    return int(git("rev-list", "--count", "HEAD")) % PARTS + 1


def assign_parts(items):
    """Return each test's part. The longest kinds of tests are dealt out first, and thus evenly."""
    on_ray = defaultdict(list)  # by file, since its tests share a cluster
    of_manual = []  # each starts its own server or commands
    others = defaultdict(list)
    for item in sorted(items, key=lambda item: item.nodeid):
        if "reader" in item.fixturenames:
            of_manual.append([item])
        elif "graph" in item.fixturenames or item.get_closest_marker("cluster"):
            on_ray[item.path].append(item)
        else:
            others[item.path].append(item)
    groups = [*on_ray.values(), *of_manual]
    for cases in others.values():
        groups += [cases[start : start + CASES_TOGETHER] for start in range(0, len(cases), CASES_TOGETHER)]
    return {item: number % PARTS + 1 for number, group in enumerate(groups) for item in group}
