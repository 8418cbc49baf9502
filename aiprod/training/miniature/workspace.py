"""Name the folder in which the training of the miniature (the demo model) reads and writes weights."""

from pathlib import Path

from aiprod.training.objectives.base import Workspace

FAMILY = "miniature"


def workspace_in(output: Path) -> Workspace:
    """Return a workspace that uses the folder `output` both for reading and for writing.

    Each recipe trains one network, and writes it to `output`. It reads the already trained networks that it needs, such as
    the VAE, from the same folder.
    """
    return Workspace(FAMILY, weights=output, output=output)
