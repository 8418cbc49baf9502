"""Format the results for benchmarks/feature-costs.md."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any, TypedDict

from benchmarks.measuring import measured, table
from benchmarks.width.meter import Figures

GOAL = 2.0  # the highest ratio that the page does not print in bold


class Case(TypedDict):
    """A feature at one size, through one interface. `stores` is empty without a server."""

    feature: str
    interface: str
    stores: str
    size: int
    unit: str


class Row(Case, Figures):
    """The figures of a case. `load` is the machine's load average."""

    rounds: int
    commit: str
    load: float


def describe(result: Mapping[str, Any]) -> str:
    rows: list[Row] = result["rows"]
    groups = defaultdict[tuple[str, str], list[Row]](list)
    for row in sorted(rows, key=lambda row: row["size"]):
        groups[row["feature"], row["interface"]].append(row)
    lines = [_line(groups[key]) for key in dict.fromkeys((row["feature"], row["interface"]) for row in rows)]
    heads = ("feature", "interface", "sizes", "our ms", "bare ms", "ratio", "ratio on PostgreSQL and a bucket")
    loads = [row["load"] for row in rows]
    rounds = " or ".join(map(str, sorted({row["rounds"] for row in rows})))
    busy = f"The load average was {min(loads):g} to {max(loads):g}."
    return f"Medians of {rounds} pairs in turns. {measured(result)} {busy}\n\n{table(heads, lines)}"


def _line(rows: Sequence[Row]) -> tuple[str, ...]:
    first = [row for row in rows if row["stores"] != "postgresql"]
    unit = rows[0]["unit"]
    return (
        rows[0]["feature"],
        rows[0]["interface"],
        unit and "; ".join(f"{row['size']:,}" for row in first) + f" {unit}",
        "; ".join(_milliseconds(row["seconds"]) for row in first),
        "; ".join(_milliseconds(row["bare_seconds"]) for row in first),
        "; ".join(map(_ratio, first)),
        "; ".join(_ratio(row) for row in rows if row["stores"] == "postgresql"),
    )


def _milliseconds(seconds: float) -> str:
    return f"{1000 * seconds:,.{1 if seconds < 0.01 else 0}f}"


def _ratio(row: Row) -> str:
    ratio = round(row["ratio"], 1)
    return f"**{ratio}**" if ratio > GOAL else str(ratio)
