"""Find the error that ended a Ray worker, in the logs of a cluster on this machine.

Ray reports only that a worker died, or after minutes that no worker has registered. So the error is read from the logs.
A worker writes to the raylet's stderr until it has registered, and then to its own file.
"""

import re
from pathlib import Path
from typing import Any

from aiprod_components.errors import ConfigError

# Matches the traceback of an uncaught exception, which begins in the worker's script. The group is its last line.
UNCAUGHT = re.compile(r'^  File ".*_worker\.py", line \d+, in <module>\n(?: .*\n)*(\S.*)\n', re.MULTILINE)
# Matches a crash of the interpreter, such as a segfault. The groups are the message and the innermost frame.
FATAL = re.compile(r"^Fatal Python error: (.+)\n(?:\n.*most recent call first.*\n +(File .+))?", re.MULTILINE)


def describe_failed_worker(logs: Path) -> str | None:
    """Return a failed worker's error, or None if there is none."""
    for file in (*logs.glob("raylet.err"), *sorted(logs.glob("worker-*.err"))):
        text = file.read_text(encoding="utf-8", errors="replace")
        if found := UNCAUGHT.search(text) or FATAL.search(text):
            error = ", ".join(filter(None, found.groups()))
            return f"a worker process failed: {error}"
    return None


def wait_for_worker(logs: Path) -> None:
    """Wait until a first worker has run a task. Raises ConfigError as soon as one has failed."""
    import ray

    remote: Any = ray.remote
    task = remote(lambda: None).remote()
    while not ray.wait([task], timeout=0.5)[0]:
        if failure := describe_failed_worker(logs):
            raise ConfigError(failure)
    ray.get(task)
