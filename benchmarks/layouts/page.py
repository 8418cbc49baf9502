"""the results of the cases -> their section of docs/capacity-benchmarks.md"""

import re
from collections.abc import Mapping
from typing import Any

from benchmarks.layouts.cases import CASES
from benchmarks.layouts.workloads import WORKLOADS
from benchmarks.measuring import ROOT, measured, table

PAGE = ROOT / "docs/capacity-benchmarks.md"
SECTION = re.compile(r"(?<=<!-- benchmarks.layouts -->\n).*?(?=<!-- end -->)", re.DOTALL)
TITLES = {"whole": "whole replicas", "scaled": "whole replicas that autoscale", "pools": "pools"}
HEADS = (
    "workload",
    "form",
    "videos an hour",
    "for the same price",
    "planned",
    "while requests arrive",
    "p95",
    "traffic",
    "machine busy",
)


def describe(results: Mapping[str, Any]) -> str:
    rows = [_row(name, results) for name in CASES if name in results]
    latest = max(results.values(), key=lambda result: result["date"])
    return f"{measured(latest)} One run of each.\n\n{table(HEADS, rows)}"


def _row(name: str, results: Mapping[str, Any]) -> tuple[str, ...]:
    key, form = name.split("-")
    workload = WORKLOADS[key]
    result = results[name]
    rates = result["videos_an_hour"]
    whole = results.get(f"{key}-whole", {})
    is_comparable = whole.get("minutes") == result["minutes"]
    return (
        f"{workload.title} on {workload.count} {workload.card}",
        TITLES[form],
        f"{rates['measured']:,.0f}",
        f"{_for_a_dollar(result) / _for_a_dollar(whole):.2f}" if is_comparable else "",
        f"{rates['planned']:,.0f} ({rates['planned'] / rates['measured'] - 1:+.0%})",
        f"{rates['while_arriving']:,.0f}" if workload.shifts else "",
        f"{result['p95']:,.0f} s" if workload.shifts else "",
        f"{result['minutes']:g} min, {result['faster']:g} times as fast",
        f"{result['machine_busy']:.0%}",
    )


def _for_a_dollar(result: Mapping[str, Any]) -> float:
    return result["videos_an_hour"]["measured"] / result["price"]


def write_page(results: Mapping[str, Any]) -> None:
    PAGE.write_text(SECTION.sub(lambda _: describe(results), PAGE.read_text()))
