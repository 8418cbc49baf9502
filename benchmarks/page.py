"""The results of `make bench` -> docs/speed.md with its plots

python -m benchmarks.page
"""

from pathlib import Path
from typing import Any

from matplotlib import rc_context
from matplotlib.figure import Figure

from benchmarks.control_plane.page import sections
from benchmarks.idle_cards.page import idle_section, read_cases
from benchmarks.measuring import RESULTS, ROOT, measured, read, table
from benchmarks.rivals.figures import side_by_side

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
HEAD = """# Speed

Written by `make bench`; do not edit it.

What does the server add to a video's time, and how far does it scale? For example, [One request](#one-request) compares a video
on the server with the same video in one process.

Each table is a separate run on a machine whose speed drifts, so compare seconds only within a table.
Videos are the miniature's unless a section says otherwise. `serve_config.yaml` has a deployment for each
stage; a [shared process](scaling.md#a-shared-process) has all stages in one.
"""
TINY = """
## Tiny videos

CPU time of all the server's processes for {videos} distilled videos ({frames} frames of {side}x{side}, {at_once} clients), idle time
included. One process on one thread takes {alone:.0f} ms for each. {measured}

"""
RIVALS = """
## Beside SGLang

Wan at its true widths, with random weights, fewer blocks and small videos, in float32 on a CPU ([method](rivals.md)). Figures are medians
of alternating rounds, with their range in brackets. Pools denoise one video while they decode another, so their stages' seconds overlap.
The [check](rivals.md#the-check-of-equal-work) is 0 for diffusers' video and 1 for one with less work. Each second table divides a video's
arithmetic among the parts: see [what the figures predict](rivals.md#what-the-figures-predict).
"""
RIVALS_MODEL = """
### {title}

{rounds} rounds of {many} videos at once. {measured}

"""
ONE_REQUEST = """
## One request

A warm server makes 33 frames of 128x128 by `POST /v1/videos/sync`. In turns with it, one process runs the same plan on as many threads.
That process is measured anew for each row, so its seconds differ between rows for the same video: compare the ratios. {measured}

"""
AGAIN = """
## Repeated requests

The first request above, and others after it that find its results in the step cache. A preset prompt saves the step `prompt` too.

"""
MANY = """
## Many requests

{count} distilled videos of 128x128, a third each of {lengths} frames, on the same cores: medians of {rounds} rounds. *One process* makes
the videos in their order, with all cores, and keeps neither jobs nor results. Times are from the request to the file. {measured}
"""
GROWTH = """
## How cost grows

In one process: a distilled video by its frames (at 128x128) and by its size (33 frames), and a sampler step by the requests that take it
together (33 frames of 128x128). {measured}

![growth]({plot})

Batching gains most where a request has few tokens. The table has the throughput of 1 to 8 requests in a step, relative to one alone:

"""


def main() -> None:
    graph, pipelines, rush, growth = (read(name) for name in ("graph_overhead", "pipelines", "rush", "growth"))
    servers = tiny(read("tiny_videos")), one_request(graph), asked_again(graph), many(rush), beside_sglang()
    parts = HEAD, *servers, idle_section(read_cases()), sections(), by_pipeline(pipelines), grown(growth)
    PAGE.write_text("".join(parts), encoding="utf-8")
    plot(growth, PAGE.parent / PLOT)


def tiny(result: dict[str, Any]) -> str:
    rows = [
        (form, f"{1000 * each['cpu_seconds_a_video']:.0f} ms", f"{each['of_one_process']:.2f}", f"{each['idle_cores']:.2f}")
        for form, each in result["forms"].items()
    ]
    text = TINY.format(**result, alone=1000 * result["one_process"]["cpu_seconds_a_video"], measured=measured(result))
    return text + table(("", "CPU of a video", "relative", "cores when idle"), rows)


def beside_sglang() -> str:
    text = RIVALS
    for file in sorted(RESULTS.glob("rivals_*.json")):
        result = read(file.stem)
        rounds = len(result["servers"]["shared"]["rounds"])
        text += RIVALS_MODEL.format(**result, rounds=rounds, measured=measured(result)) + side_by_side(result)
    return text


def one_request(result: dict[str, Any]) -> str:
    rows = [
        (
            request["form"],
            f"{request['fields']['num_inference_steps']} + 3 guided",
            f"{request['http_seconds']:.2f} s",
            f"{request['in_process_seconds']:.2f} s",
            f"{request['http_over_in_process']:.2f}",
        )
        for request in result["requests"]
    ]
    return ONE_REQUEST.format(measured=measured(result)) + table(("", "steps", "server", "one process", "ratio"), rows)


def asked_again(result: dict[str, Any]) -> str:
    new = result["again"][0]["seconds"]
    rows = [
        (row["request"], ", ".join(f"`{step}`" for step in row["found"]), f"{row['seconds']:.2f} s", f"{row['seconds'] / new:.2f}")
        for row in result["again"]
    ]
    return AGAIN + table(("request", "steps that were found", "server", "relative"), rows)


def by_pipeline(result: dict[str, Any]) -> str:
    rows = [
        (f"`{row['pipeline']}`", f"{row['stage_1_calls']} + {row['stage_2_calls']}", f"{row['of_baseline']:.2f}")
        for row in result["pipelines"]
    ]
    heads = ("pipeline", "network calls of stages 1 and 2", f"time, relative to `{result['baseline']}`")
    return f"\n## Pipelines\n\nIn one process; [One request](#one-request) has seconds. {measured(result)}\n\n" + table(heads, rows)


def many(result: dict[str, Any]) -> str:
    frames = result["frames"]
    text = MANY.format(
        count=result["each"] * len(frames), lengths=", ".join(map(str, frames)), rounds=result["rounds"], measured=measured(result)
    )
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
    return GROWTH.format(plot=PLOT, measured=measured(result)) + table(("stage", "video", *counts), rows)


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
