"""Write the table of docs/models/memory.md that has, for each model and GPU size, what `aiprod serve` chooses and its memory.

python -m benchmarks.sizing.fitting_configs [--models wan2.2-5b,mochi]

The models have their published widths and no weights, so every figure is computed. A model takes about half a minute,
and its row is written at once.
"""

import re
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.measuring import ROOT, read_options
from testbed.instruments.fitting_configs import GPUS, MODELS, row_of
from testbed.models.tiny_diffusers import write_model
from testbed.models.true_sizes import write_true_model

PAGE = ROOT / "docs/models/memory.md"
HEAD = "| model | default video |"
TABLE = re.compile(rf"{re.escape(HEAD)}.*\n(?:\|.*\n)*")


def main() -> None:
    options = read_options(__doc__, models=",".join(MODELS))
    with TemporaryDirectory() as scratch:
        tiny = cache(lambda name: write_model(name, Path(scratch, "tiny", name)))
        for name in options.models.split(","):
            row = row_of(write_true_model(name, Path(scratch, name), tiny=tiny))
            page = PAGE.read_text(encoding="utf-8")
            PAGE.write_text(TABLE.sub(table(read_rows(page) | {name: row}), page), encoding="utf-8")


def read_rows(page: str) -> dict[str, str]:
    """Return the cells that the page has after each model's name."""
    (written,) = TABLE.findall(page)
    rows = re.findall(r"^\| (`.*?`) \| (.*) \|$", written, re.MULTILINE)
    return {name.strip("`"): cells for names, cells in rows for name in names.split(", ")}


def table(by_model: Mapping[str, str]) -> str:
    """Return the table. Models with the same figures share a row."""
    rows: dict[str, list[str]] = {}
    for name in MODELS:
        if name in by_model:
            rows.setdefault(by_model[name], []).append(f"`{name}`")
    sizes = " | ".join(f"{gpu.nominal_gb:g} GB" for gpu in GPUS)
    head = [f"{HEAD} {sizes} |", "|---" * (2 + len(GPUS)) + "|"]
    return "".join(f"{line}\n" for line in (*head, *(f"| {', '.join(names)} | {cells} |" for cells, names in rows.items())))


if __name__ == "__main__":
    main()
