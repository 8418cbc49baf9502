"""Find the child processes of this process."""

from contextlib import suppress
from pathlib import Path


def children() -> set[int]:
    """Process ids of all children of all threads, including those that ended and were not reaped."""
    found: set[int] = set()
    for task in Path("/proc/self/task").iterdir():
        with suppress(OSError):  # a thread that has ended meanwhile
            found |= {int(number) for number in (task / "children").read_text().split()}
    return found
