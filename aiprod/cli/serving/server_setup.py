"""Define two things that the modules of `aiprod serve` share: its error class, and the environment of its child processes."""

import os
from pathlib import Path

from aiprod_components.devices.cores import environment_without_limit


class ServerError(Exception):
    """The server could not start, or has ended unexpectedly. The message says why."""


def child_environment() -> dict[str, str]:
    """Return the environment for a child Python process, in which it imports the same AIPROD as this one."""
    import_root = str(Path(__file__).parents[3])  # the folder that contains the package `aiprod`
    paths = filter(None, (import_root, os.environ.get("PYTHONPATH")))
    # Leave out the default thread limit that `import aiprod` has put into this process's environment.
    return environment_without_limit() | {"PYTHONPATH": os.pathsep.join(paths)}
