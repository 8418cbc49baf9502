"""each server's figures -> one table"""

from collections.abc import Mapping
from typing import Any

from benchmarks.measuring import table

REFERENCE = "diffusers"


def side_by_side(figures: Mapping[str, Mapping[str, Any]]) -> str:
    """Return the figures in Markdown, each with its ratio to SGLang's, or else to the first server's."""
    titles = {
        REFERENCE: "diffusers behind FastAPI",
        "sglang": "SGLang",
        "stages": "AIPROD, a deployment for each stage",
        "shared": "AIPROD, stages in one process",
    }
    columns = {"one": "{:.2f} s", "cpu_of_one": "{:.1f} s", "videos_an_hour": "{:.0f}", "behind": "{:.2f} s"}
    base = figures.get("sglang") or next(iter(figures.values()))
    rows = [
        (titles[name], *(f"{form.format(own[key])} ({own[key] / base[key]:.2f})" for key, form in columns.items()))
        for name, own in figures.items()
    ]
    return table(("", "one video", "its CPU time", "videos an hour", "a short one behind a long one"), rows)
