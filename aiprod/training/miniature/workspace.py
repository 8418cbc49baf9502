"""Name the folder in which the miniature's recipes read and write."""

from pathlib import Path

from aiprod.training.objectives.base import Place

FAMILY = "miniature"


def place_in(output: Path) -> Place:
    """Return the place of a recipe, which trains on the other networks in the folder that it writes to."""
    return Place(FAMILY, weights=output, output=output)
