"""Define the error class of `aiprod serve`, and the environment and limits that its child processes inherit."""

import os
import resource
from contextlib import suppress
from pathlib import Path

from aiprod_components.devices.cores import environment_without_limit

MIN_OPEN_FILES = 4096  # a lower limit gets a warning
MAX_OPEN_FILES = 2**20  # a container may allow a billion, and some programs close every possible descriptor when they start
MACOS_OPEN_FILES = 10_240  # macOS reports no hard limit, but may refuse a higher one than this


class ServerError(Exception):
    """The server could not start, or has ended unexpectedly. The message says why."""


def raise_open_files_limit() -> str | None:
    """Raise the soft limit on open files to the hard one. Return a warning if it is still low.

    The warning must come now: a proxy without free descriptors drops new connections, and logs nothing.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return None
    for wanted in (MACOS_OPEN_FILES, MAX_OPEN_FILES):
        allowed = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
        if allowed > soft:
            with suppress(OSError, ValueError):
                resource.setrlimit(resource.RLIMIT_NOFILE, (allowed, hard))
                soft = allowed
    if soft >= MIN_OPEN_FILES:
        return None
    return (
        f"warning: the limit on open files is {soft}, and each connection takes one, so further clients would be dropped; "
        "raise the hard limit to 65536: `nofile` in /etc/security/limits.conf, LimitNOFILE in systemd, or --ulimit nofile in Docker"
    )


def child_environment() -> dict[str, str]:
    """Return the environment for a child Python process, in which it imports the same AIPROD as this one."""
    import_root = str(Path(__file__).parents[3])  # the folder that contains the package `aiprod`
    paths = filter(None, (import_root, os.environ.get("PYTHONPATH")))
    # Leave out the default thread limit that `import aiprod` has put into this process's environment.
    return environment_without_limit() | {"PYTHONPATH": os.pathsep.join(paths)}
