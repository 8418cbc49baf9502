"""Format the results of the layouts for benchmarks/simulated-gpus.md."""

from collections.abc import Mapping
from typing import Any

from benchmarks.layouts.cases import LATENCY_CASES, THROUGHPUT_CASES
from benchmarks.layouts.workloads import WORKLOADS
from benchmarks.measuring import measured, table

TITLES = {"whole": "whole replicas", "scaled": "whole replicas that autoscale", "pools": "pools", "groups": "a group of ranks"}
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
LATENCY_HEADS = ("workload", "load", "form", "videos an hour", "p50", "planned", "p95", "planned", "traffic", "machine busy")


def describe(results: Mapping[str, Any]) -> str:
    """Return the table of throughputs and that of latencies, each with the date of its newest case."""
    throughputs = {name: _row(name, results) for name in THROUGHPUT_CASES if name in results}
    latencies = {name: _latency_row(name, results[name]) for name in LATENCY_CASES if name in results}
    tables: list[str] = []
    for heads, rows in ((HEADS, throughputs), (LATENCY_HEADS, latencies)):
        if rows:
            latest = max((results[name] for name in rows), key=lambda result: result["date"])
            tables.append(f"{measured(latest)} One run of each.\n\n" + table(heads, list(rows.values())))
    return "\n".join(tables)


def _latency_row(name: str, result: Mapping[str, Any]) -> tuple[str, ...]:
    key, form = name.split("-")
    workload = WORKLOADS[key]

    def beside_plan(quantile: str) -> tuple[str, str]:
        seconds = result[quantile]
        planned = result[f"planned_{quantile}"]
        return f"{seconds:,.0f} s", f"{planned:,.0f} s ({planned / seconds - 1:+.0%})"

    return (
        f"{workload.title} on {workload.count} {workload.card}",
        f"{workload.load:.0%}",
        TITLES[form],
        f"{result['videos_an_hour']['measured']:,.0f}",
        *beside_plan("p50"),
        *beside_plan("p95"),
        f"{result['minutes']:g} min, {result['faster']:g} times as fast",
        f"{result['machine_busy']:.0%}",
    )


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
