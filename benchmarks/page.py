"""Write the saved results into the marked parts of benchmarks/*.md and docs/benchmarks.md, and draw the plot.

python -m benchmarks.page
"""

import json
from pathlib import Path
from statistics import median
from typing import Any

from matplotlib import rc_context
from matplotlib.figure import Figure

from aiprod.training.miniature.quality.page import render_tables
from benchmarks.control_plane.page import parts as control_plane_parts
from benchmarks.idle_gpus.page import describe as describe_idle_gpus
from benchmarks.layouts.computed import describe as describe_computed
from benchmarks.layouts.page import describe as describe_layouts
from benchmarks.layouts.pools import describe_planner
from benchmarks.measuring import RESULTS, ROOT, measured, read, table, write_part
from benchmarks.rivals.figures import side_by_side
from benchmarks.scaling.ranks import describe as describe_ranks
from benchmarks.sizing import true_size
from benchmarks.width.page import describe as describe_width

PLOT = ROOT / "benchmarks/speed_growth.png"
QUALITY = ROOT / "docs/quality.json"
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
HEADLINE_MODELS = {"5b": "Wan 2.2 5B", "fastwan": "FastWan 5B", "ltx": "LTX-2.3"}  # by workload of `true_size`
TINY = "{videos} distilled videos of {frames} frames of {side}x{side}, for {at_once} clients. {measured}\n\n"
BUSY = "Medians of {rounds} pairs of {videos} distilled videos of {frames} frames of {side}x{side}. {measured}\n\n"
RIVALS_MODEL = "### {title}\n\n{rounds} rounds of {many} videos at once. {measured}\n\n"
MANY = "{count} videos of 128x128, a third each of {lengths} frames: medians of {rounds} rounds. {measured}\n"


def main() -> None:
    graph = read("graph_overhead")
    growth = read("growth")
    rivals = [read(file.stem) for file in sorted(RESULTS.glob("rivals_*.json"))]
    quality = json.loads(QUALITY.read_text(encoding="utf-8"))
    parts = {
        "page headlines": headlines(rivals, quality),
        "startup": start_up(read("startup")),
        "servers one": one_request(graph),
        "servers again": asked_again(graph),
        "servers many": many(read("rush")),
        "servers tiny": tiny(read("tiny_videos")),
        "servers busy": beside_busy_program(read("busy_program")),
        "rivals": "\n".join(map(beside_sglang, rivals)),
        "pipelines": by_pipeline(read("pipelines")),
        "growth": grown(growth),
        **control_plane_parts(),
        "width": describe_width(read("width")),
        "true_size": true_size.section(true_size.read_results()),
        "true_size published": true_size.comparison(read("true_size_published")),
        "idle_gpus": describe_idle_gpus(read("idle_cards")),
        "layouts": describe_layouts(read("layouts")),
        "layouts computed": describe_computed(read("layouts_computed")),
        "scaling.ranks": describe_ranks(read("ranks")),
        "pools": describe_planner(read("pools")),
        "page quality": of_miniature(quality),
    }
    for name, text in parts.items():
        write_part(name, text)
    plot(growth, PLOT)


def headlines(rivals: list[dict[str, Any]], quality: dict[str, Any]) -> str:
    """Return the manual's table of headline figures, whose rows link to their details."""
    counted = true_size.read_results()
    start = read("startup")
    rows = [
        *(
            (
                f"[121 frames of 1280x704 with {title}](../benchmarks/gpu-times.md#what-a-video-takes-at-true-size)",
                f"{counted[name]['default']['lone_seconds']:.0f} s",
                "computed for one H100",
            )
            for name, title in HEADLINE_MODELS.items()
        ),
        *(
            (
                f"[throughput of a shared process relative to SGLang, for a reduced {result['title']}](../benchmarks/sglang.md)",
                f"{_over_sglang(result):.2f}",
                _hardware(result),
            )
            for result in rivals
        ),
        ("[`aiprod serve` is ready after](../benchmarks/server.md#start-up)", f"{start['seconds_to_ready']:.0f} s", _hardware(start)),
        (
            "[videos of the miniature that are entirely right](../benchmarks/miniature.md)",
            f"{100 * quality['english']['all_right']:.0f} %",
            "measured on a CPU",
        ),
    ]
    return table(("headline", "figure", "hardware"), rows)


def _hardware(result: dict[str, Any]) -> str:
    return f"measured on {result['hardware']['usable_cores']} cores of {result['hardware']['cpu']}"


def _over_sglang(result: dict[str, Any]) -> float:
    pairs = zip(result["servers"]["shared"]["rounds"], result["servers"]["sglang"]["rounds"], strict=True)
    return median(ours["videos_an_hour"] / theirs["videos_an_hour"] for ours, theirs in pairs)


def start_up(result: dict[str, Any]) -> str:
    starts = "One start" if result["starts"] == 1 else f"Medians of {result['starts']} starts"
    row = (f"{result['seconds_to_ready']:.1f} s", f"{result['cpu_seconds']:.0f} s", f"{result['idle_mib']:,.0f} MiB", result["processes"])
    return f"{starts}. {measured(result)}\n\n" + table(("time to ready", "CPU time until then", "idle memory (PSS)", "processes"), [row])


def tiny(result: dict[str, Any]) -> str:
    rows = [
        (form, f"{1000 * each['cpu_seconds_a_video']:.0f} ms", f"{each['of_one_process']:.2f}", f"{each['idle_cores']:.2f}")
        for form, each in result["forms"].items()
    ]
    return TINY.format(**result, measured=measured(result)) + table(("", "CPU of a video", "relative", "cores when idle"), rows)


def beside_busy_program(result: dict[str, Any]) -> str:
    forms = result["forms"]
    rows = [
        (form, f"{median(each['alone']):.2f} s", f"{median(each['beside']):.2f} s", f"{each['relative']:.2f}")
        for form, each in forms.items()
    ]
    rounds = min(len(each["alone"]) for each in forms.values())
    return BUSY.format(**result, rounds=rounds, measured=measured(result)) + table(("", "CPU of a video", "beside it", "relative"), rows)


def beside_sglang(result: dict[str, Any]) -> str:
    rounds = len(result["servers"]["shared"]["rounds"])
    return RIVALS_MODEL.format(**result, rounds=rounds, measured=measured(result)) + side_by_side(result)


def one_request(result: dict[str, Any]) -> str:
    """Leave out the seconds of the one process: it is measured anew for each row, and would give one video several times."""
    rows = [
        (
            request["form"],
            f"{request['fields']['num_inference_steps']} + 3 guided",
            f"{request['http_seconds']:.2f} s",
            f"{request['http_over_in_process']:.2f}",
        )
        for request in result["requests"]
    ]
    return f"{measured(result)}\n\n" + table(("", "steps", "server", "relative to one process"), rows)


def asked_again(result: dict[str, Any]) -> str:
    new = result["again"][0]["seconds"]
    rows = [(row["request"], ", ".join(f"`{step}`" for step in row["found"]), f"{row['seconds'] / new:.2f}") for row in result["again"]]
    return table(("request", "steps that were found", "relative time"), rows)


def by_pipeline(result: dict[str, Any]) -> str:
    rows = [
        (f"`{row['pipeline']}`", f"{row['stage_1_calls']} + {row['stage_2_calls']}", f"{row['of_baseline']:.2f}")
        for row in result["pipelines"]
    ]
    heads = ("pipeline", "network calls of stages 1 and 2", f"time, relative to `{result['baseline']}`")
    return f"{measured(result)}\n\n" + table(heads, rows)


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
    relative = f"{rate / baseline['videos_an_hour']:.2f}"
    if pairs := figures.get("relative_by_round"):
        relative = f"{figures['relative']:.2f} ({min(pairs):.2f} to {max(pairs):.2f})"
    return f"{rate:.0f} ({rounds})", relative, *waits


def grown(result: dict[str, Any]) -> str:
    batches = {(stage, size): batch for stage, by_size in result["batches"].items() for size, batch in by_size.items()}
    counts = [str(row["requests"]) for row in next(iter(batches.values()))]
    rows = [
        (f"`{stage}`", f"{size}x{size}", *(f"{row['requests'] * batch[0]['seconds'] / row['seconds']:.2f}" for row in batch))
        for (stage, size), batch in batches.items()
    ]
    return f"{measured(result)}\n\n" + table(("stage", "video", *counts), rows)


def of_miniature(figures: dict[str, Any]) -> str:
    return f"Measured on a CPU, last on {figures['date']}, with the weights whose digest is `{figures['weights']}`.\n\n" + render_tables(
        figures
    )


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
