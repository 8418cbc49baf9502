"""Format one model's benchmark result as Markdown tables."""

from collections.abc import Mapping, Sequence
from statistics import median
from typing import Any

from benchmarks.measuring import table
from testbed.models.wide_wans import PASSES

REFERENCE = "diffusers"
TITLES = {
    REFERENCE: "diffusers behind FastAPI",
    "sglang": "SGLang",
    "stages": "AIPROD, pools",
    "shared": "AIPROD, shared process",
}
SECONDS = {"cpu_seconds": "CPU time of a video", "denoiser": "denoising", "vae_decoder": "decoding"}
Result = Mapping[str, Any]
Rounds = Sequence[Mapping[str, float]]


def side_by_side(result: Result) -> str:
    """Return the servers' figures for exact videos, those for fast and upscaled ones, and what an exact video's arithmetic consists of."""
    servers = result["servers"]
    tables = [_compare_servers(servers), _compare_work(result["work"])]
    if fast := {name: own for name, own in servers.items() if own.get("fast_rounds")}:
        tables.insert(1, _compare_fast(fast, passes=PASSES * result["work"]["measured"]["steps"]))
    if upscaled := {name: own for name, own in servers.items() if own.get("upscaled_rounds")}:
        tables.insert(-1, _compare_upscaled(upscaled))
    return "\n".join(tables)


def _compare_servers(servers: Mapping[str, Result]) -> str:
    rows = [
        (TITLES[name], *_speed(own, servers, "rounds"), *_seconds(own["rounds"]), f"{own['behind']:.1f} s", _worst(own["check"]))
        for name, own in servers.items()
    ]
    return table(("", "videos an hour", "relative", *SECONDS.values(), "a short one behind a long one", "check"), rows)


def _compare_fast(servers: Mapping[str, Result], *, passes: int) -> str:
    """Relate each fast round to the same server's exact one too."""
    rows: list[tuple[str, ...]] = []
    for name, own in servers.items():
        fast, exact = own["fast_rounds"], own["rounds"]
        computed = _with_range([passes - each["skipped_passes"] for each in fast], digits=0)
        denoising = _ratio(exact, fast, key="denoiser")
        rows.append(
            (f"{TITLES[name]}, fast", *_speed(own, servers, "fast_rounds"), _ratio(fast, exact), denoising, *_seconds(fast), computed)
        )
    heads = ("videos an hour", "relative", "fast / exact", "the same for denoising alone", *SECONDS.values(), f"whole passes of {passes}")
    return table(("", *heads), rows)


def _compare_upscaled(servers: Mapping[str, Result]) -> str:
    rows: list[tuple[str, ...]] = []
    for name, own in servers.items():
        rounds = own["upscaled_rounds"]
        added = median(each["cpu_seconds"] - fast["cpu_seconds"] for each, fast in zip(rounds, own["fast_rounds"], strict=True))
        rows.append(
            (f"{TITLES[name]}, upscaled", *_speed(own, servers, "upscaled_rounds"), f"{added:.1f} s", _worst(own["upscaled_check"]))
        )
    return table(("", "videos an hour", "relative", "CPU time that upscaling adds", "check"), rows)


def _speed(own: Result, servers: Mapping[str, Result], kind: str) -> tuple[str, str]:
    """Return a server's videos an hour, and each round's ratio to the same round of SGLang, or else of the first server."""
    base = servers.get("sglang") or next(iter(servers.values()))
    rate = _with_range([each["videos_an_hour"] for each in own[kind]], digits=0)
    return rate, "1" if own is base else _ratio(own[kind], base[kind])


def _worst(check: Mapping[str, float]) -> str:
    return f"{max(abs(position) for position in check.values()):.2f}"


def _ratio(rounds: Rounds, others: Rounds, *, key: str = "videos_an_hour") -> str:
    return _with_range([each[key] / other[key] for each, other in zip(rounds, others, strict=True)], digits=2)


def _seconds(rounds: Rounds) -> list[str]:
    return [f"{median(each[key] for each in rounds):.1f} s" if key in rounds[0] else "" for key in SECONDS]


def _with_range(values: Sequence[float], *, digits: int) -> str:
    return f"{median(values):.{digits}f} ({min(values):.{digits}f} to {max(values):.{digits}f})"


def _compare_work(work: Mapping[str, Result]) -> str:
    rows: list[tuple[Any, ...]] = []
    for name, own in work.items():
        total = sum(own["flops"].values())
        sizes = (f"{own['size']}x{own['frames']}", own["steps"], own["blocks"], f"{own['tokens']:,}")
        shares = [f"{100 * flops / total:.1f} %" for flops in own["flops"].values()]
        rows.append((name, *sizes, f"{total / 1e12:,.1f}", *shares))
    return table(("", "video", "steps", "blocks", "tokens", "TFLOP (counted)", *work["measured"]["flops"]), rows)
