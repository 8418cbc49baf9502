"""Name the folder in which the miniature's recipes read and write weights."""

from pathlib import Path

from aiprod.training.objectives.base import Place

FAMILY = "miniature"


def place_in(output: Path) -> Place:
    """Return the folders of a recipe. It reads the other networks from the folder that it writes to."""
    return Place(FAMILY, weights=output, output=output)
