"""one model's result -> its tables in Markdown"""

from collections.abc import Mapping, Sequence
from statistics import median
from typing import Any

from benchmarks.measuring import table

REFERENCE = "diffusers"
TITLES = {
    REFERENCE: "diffusers behind FastAPI",
    "sglang": "SGLang",
    "stages": "AIPROD, pools",
    "shared": "AIPROD, shared process",
}
SECONDS = {"cpu_seconds": "CPU time of a video", "denoiser": "denoising", "vae_decoder": "decoding"}
Result = Mapping[str, Any]


def side_by_side(result: Result) -> str:
    """Return the servers' figures, and below them what a video's arithmetic consists of."""
    return f"{_compare_servers(result['servers'])}\n{_compare_work(result['work'])}"


def _compare_servers(servers: Mapping[str, Result]) -> str:
    """Relate each round to the same round of SGLang, or else of the first server."""
    base = servers.get("sglang") or next(iter(servers.values()))
    rows: list[tuple[str, ...]] = []
    for name, own in servers.items():
        rounds = own["rounds"]
        rates = [each["videos_an_hour"] for each in rounds]
        ratios = [rate / other["videos_an_hour"] for rate, other in zip(rates, base["rounds"], strict=True)]
        relative = "1" if own is base else _with_range(ratios, digits=2)
        seconds = [f"{median(each[key] for each in rounds):.1f} s" if key in rounds[0] else "" for key in SECONDS]
        check = max(abs(position) for position in own["check"].values())
        rows.append((TITLES[name], _with_range(rates, digits=0), relative, *seconds, f"{own['behind']:.1f} s", f"{check:.2f}"))
    return table(("", "videos an hour", "relative", *SECONDS.values(), "a short one behind a long one", "check"), rows)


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
