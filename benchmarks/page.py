"""The results of `make bench` -> docs/speed.md with its plots

python -m benchmarks.page
"""

import json
from pathlib import Path
from typing import Any

from matplotlib import rc_context
from matplotlib.figure import Figure

from benchmarks.measuring import RESULTS, ROOT

PAGE, PLOT = ROOT / "docs/speed.md", "speed_growth.png"
COLOURS = {"video": "#0072b2", "denoiser": "#009e73", "refiner": "#d55e00"}
QUIET: Any = {
    "axes.edgecolor": "#bbbbbb",
    "axes.grid": True,
    "axes.spines.right": False,
    "axes.spines.top": False,
    "font.size": 8,
    "grid.color": "#e8e8e8",
    "legend.frameon": False,
    "lines.linewidth": 1.3,
    "lines.markersize": 3.5,
    "xtick.color": "#555555",
    "ytick.color": "#555555",
}
HEAD = """# Speed of the miniature

Written by `make bench`; do not edit it. Measured on {date} at commit `{commit}`, on {cores} cores of {cpu}. Each table compares what was
measured in one run, since machines differ and drift.
"""
ONE_REQUEST = """
## One request

33 frames of 128x128, warm: by `POST /v1/videos/sync`, and the same plan in one process on as many threads, in turns.

"""
AGAIN = """
## What is asked again

The first request above, and others after it that find its results in the step cache. A preset prompt saves the step `prompt` too.

"""
MANY = """
## Many requests

{count} distilled videos of 128x128, a third each of {lengths} frames. The ways share the same cores, and take turns in {rounds} rounds.
*One process* makes the videos in their order, with all cores; *whole pipelines* are replicas, one for each core. Neither keeps jobs,
results or previews. *Tuned* is `threads: 1` for all stages but the VAE decoder, and `batch: 8`. Times are from the request to the file.
"""
GROWTH = """
## How cost grows

In one process: a distilled video by its frames (at 128x128) and by its size (33 frames), and a sampler step by the requests that take it
together (33 frames of 128x128).

![growth]({plot})

A batch pays where a request has few tokens. Sampler steps a second of so many requests together, relative to one alone:

"""


def main() -> None:
    graph, pipelines, rush, growth = (read(name) for name in ("graph_overhead", "pipelines", "rush", "growth"))
    parts = head(growth), one_request(graph), asked_again(graph), by_pipeline(pipelines), many(rush), grown(growth)
    PAGE.write_text("".join(parts), encoding="utf-8")
    plot(growth, PAGE.parent / PLOT)


def read(name: str) -> dict[str, Any]:
    return json.loads((RESULTS / f"{name}.json").read_text(encoding="utf-8"))


def head(result: dict[str, Any]) -> str:
    hardware = result["hardware"]
    return HEAD.format(date=result["date"][:10], commit=result["commit"][:7], cores=hardware["usable_cores"], cpu=hardware["cpu"])


def table(heads: tuple[str, ...], rows: list[tuple[Any, ...]]) -> str:
    lines = [heads, ("---",) * len(heads), *rows]
    return "\n".join("| " + " | ".join(str(cell) for cell in line) + " |" for line in lines) + "\n"


def one_request(result: dict[str, Any]) -> str:
    rows = [
        (
            f"{request['fields']['num_inference_steps']} + 3 guided",
            f"{request['http_seconds']:.2f} s",
            f"{request['in_process_seconds']:.2f} s",
            f"{request['http_over_in_process']:.2f}",
        )
        for request in result["requests"]
    ]
    return ONE_REQUEST + table(("steps", "server", "one process", "ratio"), rows)


def asked_again(result: dict[str, Any]) -> str:
    new = result["again"][0]["seconds"]
    rows = [
        (row["request"], ", ".join(f"`{step}`" for step in row["found"]), f"{row['seconds']:.2f} s", f"{row['seconds'] / new:.2f}")
        for row in result["again"]
    ]
    return AGAIN + table(("request", "steps that were found", "server", "relative"), rows)


def by_pipeline(result: dict[str, Any]) -> str:
    rows = [
        (f"`{row['pipeline']}`", f"{row['stage_1_calls']} + {row['stage_2_calls']}", f"{row['seconds']:.2f}", f"{row['of_baseline']:.2f}")
        for row in result["pipelines"]
    ]
    heads = ("pipeline", "network calls of stages 1 and 2", "seconds", f"relative to `{result['baseline']}`")
    return "\n## Pipelines\n\nIn one process.\n\n" + table(heads, rows)


def many(result: dict[str, Any]) -> str:
    frames = result["frames"]
    text = MANY.format(count=result["each"] * len(frames), lengths=", ".join(map(str, frames)), rounds=result["rounds"])
    baseline = next(iter(result["ways"].values()))
    heads = ("", "videos an hour (by round)", "relative", "short ones: median", "p95", "last", "long ones: median", "all: mean")
    for traffic in baseline:
        rows = [(way, *_cells(figures[traffic], baseline=baseline[traffic])) for way, figures in result["ways"].items()]
        text += f"\nAsked for {traffic}:\n\n" + table(heads, rows)
    return text


def _cells(figures: dict[str, Any], *, baseline: dict[str, Any]) -> tuple[str, ...]:
    rate, rounds = figures["videos_an_hour"], ", ".join(f"{rate:.0f}" for rate in figures["videos_an_hour_by_round"])
    long, *_, short = figures["seconds"].values()
    waits = (f"{seconds:.1f} s" for seconds in (*short.values(), long["p50"], figures["mean_seconds"]))
    return f"{rate:.0f} ({rounds})", f"{rate / baseline['videos_an_hour']:.2f}", *waits


def grown(result: dict[str, Any]) -> str:
    batches = {(stage, size): batch for stage, by_size in result["batches"].items() for size, batch in by_size.items()}
    counts = [str(row["requests"]) for row in next(iter(batches.values()))]
    rows = [
        (f"`{stage}`", f"{size}x{size}", *(f"{row['requests'] * batch[0]['seconds'] / row['seconds']:.2f}" for row in batch))
        for (stage, size), batch in batches.items()
    ]
    return GROWTH.format(plot=PLOT) + table(("stage", "video", *counts), rows)


def plot(result: dict[str, Any], file: Path) -> None:
    columns = (
        ("frames", "frames", {"video": result["frames"]}),
        ("size", "pixels a side", {"video": result["size"]}),
        ("requests", "requests in a step", {stage: by_size["128"] for stage, by_size in result["batches"].items()}),
    )
    with rc_context(QUIET):
        figure = Figure(figsize=(9, 4.2), layout="constrained")
        for column, (kind, name, lines) in enumerate(columns):
            for row, unit in enumerate(("seconds", "megabytes")):
                axes = figure.add_subplot(2, len(columns), len(columns) * row + column + 1)
                for label, points in lines.items():
                    axes.plot(
                        [each[kind] for each in points], [each[unit] for each in points], color=COLOURS[label], marker="o", label=label
                    )
                axes.set(xlabel=name, ylabel=unit, ylim=(0, None))
                if len(lines) > 1:
                    axes.legend()
        figure.savefig(file, dpi=100, metadata={"Software": None}, pil_kwargs={"optimize": True})


if __name__ == "__main__":
    main()
