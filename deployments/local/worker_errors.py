"""Find the error that ended a Ray worker, in the logs of a cluster on this machine.

Ray does not pass that error on. It reports only that a worker died, or, after minutes, that no worker has
registered with the raylet (Ray's daemon on each node). A worker writes to `raylet.err` until it has registered,
and then to its own file, `worker-*.err`.
"""

import re
from pathlib import Path
from typing import Any

from aiprod_components.errors import ConfigError

# Matches the traceback of an uncaught exception, which begins in Ray's worker script. The regex group captures the
# traceback's last line, such as "ImportError: ...".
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
    """Wait until a worker has run an empty test task. Raises ConfigError as soon as the logs show a failed worker."""
    import ray

    remote: Any = ray.remote  # as Any, for the type checker
    task = remote(lambda: None).remote()
    while not ray.wait([task], timeout=0.5)[0]:
        if failure := describe_failed_worker(logs):
            raise ConfigError(failure)
    ray.get(task)
