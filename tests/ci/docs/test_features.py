"""The generated table of features agrees with the handwritten pages. `test_references.py` checks that it is current."""

import pytest

from aiprod_components.hub.catalogue import CATALOGUE
from tests.support.docs.pages import ROOT, TEXTS

# A model, a feature, its cell, and the page that says so.
EXPECTED = [
    ("`miniature`", "step skipping", "yes", "acceleration.md"),
    ("`miniature`", "offloading", "no", "memory.md"),
    ("`wan2.2-5b`", "image-to-video", "yes", "models.md"),
    ("`wan2.2-5b`", "LoRA training", "yes", "training.md"),
    ("`wan2.2-5b`", "step skipping", "yes", "acceleration.md"),
    ("`wan2.2-5b`", "audio", "no", "models.md"),
    ("`wan2.2-5b`", "inpainting", "no", "models.md"),
    ("`wan2.2-i2v`", "text-to-video", "no", "models.md"),
    ("`wan2.1-flf2v`", "keyframes", "last frame", "models.md"),
    ("`wan2.1-vace-14b`", "inpainting", "yes", "edits.md"),
    ("`fastwan2.2-5b`", "step skipping", "no", "acceleration.md"),
    ("`mochi`", "image-to-video", "no", "models.md"),
    ("`mochi`", "sequence parallelism", "CFG only", "performance.md"),
    ("`flux.1-dev`", "text-to-video", "no", "models.md"),
    ("`flux.1-dev`", "text-to-image", "yes", "models.md"),
    ("`ltx2.5`", "audio", "yes", "ltx2.md"),
    ("`ltx2.5`", "sequence parallelism", "yes", "performance.md"),
    ("`minimax-h3`", "LoRA training", "no", "minimax-h3.md"),
    ("`minimax-h3` with `workflow: ref2va`", "reference images", "yes", "minimax-h3.md"),
    ("`joyai-echo`", "FP8", "yes", "joyai-echo.md"),
    ("`joyai-echo`", "block cache", "no", "joyai-echo.md"),
    ("`joyai-echo`", "sequence parallelism", "no", "joyai-echo.md"),
]


@pytest.fixture(scope="module")
def cells() -> dict[str, dict[str, str]]:
    """Read the page's first table: model -> feature -> cell."""
    table = next(part for part in TEXTS[ROOT / "docs/reference/features.md"].split("\n\n") if part.startswith("| model |"))
    head, _, *rows = (line.strip("| ").split(" | ") for line in table.splitlines())
    return {model: dict(zip(head, row, strict=True)) for row in rows for model in row[0].split(", ")}


@pytest.mark.parametrize(("model", "feature", "cell", "page"), EXPECTED)
def test_a_cell_agrees_with_the_manual(cells: dict[str, dict[str, str]], model: str, feature: str, cell: str, page: str) -> None:
    assert cells[model][feature] == cell, f"{page} says otherwise"


def test_every_short_name_has_a_row(cells: dict[str, dict[str, str]]) -> None:
    assert {f"`{name}`" for name in CATALOGUE} <= cells.keys()
