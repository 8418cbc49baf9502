"""Define the error and the child-process environment that the modules of `aiprod serve` share."""

import os
from pathlib import Path

from aiprod_components.devices.cores import environment_without_limit


class ServerError(Exception):
    """The graph did not start; the message says why."""


def child_environment() -> dict[str, str]:
    """Return the environment for a child Python process, in which it imports the same AIPROD as this one."""
    paths = filter(None, (str(Path(__file__).parents[3]), os.environ.get("PYTHONPATH")))
    # Leave out the default thread limit that `import aiprod` has put into this process's environment.
    return environment_without_limit() | {"PYTHONPATH": os.pathsep.join(paths)}
