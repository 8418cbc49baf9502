"""Name the folder in which the miniature's recipes read and write weights."""

from pathlib import Path

from aiprod.training.objectives.base import Workspace

FAMILY = "miniature"


def workspace_in(output: Path) -> Workspace:
    """Return a recipe's folders. The recipe reads the other networks from `output`, and writes its own network there too."""
    return Workspace(FAMILY, weights=output, output=output)
