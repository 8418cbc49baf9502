"""Name the folder in which the miniature's recipes read and write weights."""

from pathlib import Path

from aiprod.training.objectives.base import Workspace

FAMILY = "miniature"


def workspace_in(output: Path) -> Workspace:
    """Return the folders of a recipe. It reads the other networks from the folder that it writes to."""
    return Workspace(FAMILY, weights=output, output=output)
