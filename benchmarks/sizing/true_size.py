"""Count the work of whole videos at true size, by default, with `reference` and with `cuda_graphs`, and compute an H100's seconds.

python -m benchmarks.sizing.true_size [NAME] [--only default] [--arg precision=float8_products | --write]
python -m benchmarks.sizing.true_size published [--write]

It prints each step with the seconds and launches of its costliest operations. The models have their published widths and no weights.
`published` puts computed seconds beside times that others have measured. Without a name it does both, in about ten minutes.
"""

import json
import sys
from argparse import ArgumentParser, RawDescriptionHelpFormatter
from collections import defaultdict
from collections.abc import Mapping
from functools import cache, reduce
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any, get_args

import yaml

from aiprod.capacity.rehearsal.runner import StageNeeds
from benchmarks.measuring import RESULTS, table, write_part
from testbed.instruments.published_times import PUBLISHED, Group
from testbed.instruments.true_size import CARD, WORKLOADS, Figures, FolderOf, figures_of, rehearse_workload
from testbed.models.tiny_diffusers import write_model
from testbed.models.true_sizes import write_true_model

RESULT = RESULTS / "true_size.json"
COMPARISON = "published"
COMPARISON_RESULT = RESULTS / "true_size_published.json"  # the computed seconds of each published time
PATHS: Mapping[str, Mapping[str, Any]] = {"default": {}, "reference": {"reference": True}, "graphs": {"cuda_graphs": True}}
WITH_GRAPHS = {"seconds": "seconds", "on a host twice as fast": "fast_host_seconds", "launches": "launches", "peak GB": "peak_gb"}
COSTLIEST = 12  # operations that are printed for a step


Results = dict[str, dict[str, Figures]]  # by workload and path


def main() -> None:
    parser = ArgumentParser(description=__doc__, formatter_class=RawDescriptionHelpFormatter)
    parser.add_argument("name", nargs="?", choices=[*WORKLOADS, COMPARISON])
    parser.add_argument("--only", choices=PATHS, help="count one path alone")
    either = parser.add_mutually_exclusive_group()
    either.add_argument("--write", action="store_true", help="put the figures into results/ and benchmarks/gpu-times.md")
    either.add_argument("--arg", action="append", default=[], help="an option of the model, as NAME=VALUE")
    given = parser.parse_args()
    options = {name: yaml.safe_load(value) for name, _, value in (arg.partition("=") for arg in given.arg)}
    has_options = bool(given.only or options)
    if given.name == COMPARISON and has_options:
        parser.error("published times have their own options; leave --only and --arg out")
    with TemporaryDirectory() as scratch:
        tiny = cache(lambda name: write_model(name, Path(scratch, "tiny", name)))
        folder_of = cache(lambda name: write_true_model(name, Path(scratch, name), tiny=tiny))
        if given.name != COMPARISON:
            results = read_results()
            for name in [given.name] if given.name else WORKLOADS:
                for path in [given.only] if given.only else PATHS:
                    rehearsal, family = rehearse_workload(WORKLOADS[name], folder_of, **{**options, **PATHS[path]})
                    _show(f"{name}, {path}", rehearsal.steps)
                    results.setdefault(name, {})[path] = figures_of(rehearsal, family)
            if given.write:
                _write(RESULT, results, "true_size", section(results))
        if given.name in (None, COMPARISON) and not has_options:
            computed = compute_published(folder_of)
            sys.stdout.write(comparison(computed))
            if given.write:
                _write(COMPARISON_RESULT, computed, "true_size published", comparison(computed))


def _write(file: Path, results: Mapping[str, Any], part: str, text: str) -> None:
    file.write_text(json.dumps(results, indent=2) + "\n", encoding="utf-8")
    write_part(part, text)


def compute_published(folder_of: FolderOf) -> dict[str, float]:
    """Return the computed seconds of each published time. Equal work is rehearsed once."""
    rehearsed: dict[str, Mapping[str, StageNeeds]] = {}
    computed: dict[str, float] = {}
    for name, published in PUBLISHED.items():
        work = published.model_dump_json(include={"model", "fields", "options"})
        if work not in rehearsed:
            rehearsed[work] = published.rehearse(folder_of)
        computed[name] = round(published.compute(rehearsed[work]), 2)
    return computed


def comparison(computed: Mapping[str, float]) -> str:
    """Return the table of the groups of published times, and that of each time."""
    groups: list[tuple[str, ...]] = []
    rows: list[tuple[str, ...]] = []
    for group in get_args(Group):
        ratios = {name: each.seconds / computed[name] for name, each in PUBLISHED.items() if each.group == group}
        figures = (f"{pick(ratios.values()):.2f}" for pick in (median, min, max))
        groups.append((group, str(len(ratios)), *figures))
        for name, ratio in ratios.items():
            each = PUBLISHED[name]
            rows.append((group, each.title, each.card, each.by, f"{each.seconds:,g}", f"{computed[name]:,g}", f"{ratio:.2f}"))
    summary = table(("published / computed", "times", "median", "least", "most"), groups)
    return summary + "\n" + table(("group", "work", "GPU", "server", "published s", "computed s", "ratio"), rows)


def read_results() -> Results:
    return json.loads(RESULT.read_text(encoding="utf-8"))


def section(results: Results) -> str:
    """Return the tables of all workloads, and that of AIPROD v2 beside its goals."""

    def cells(name: str, *figures: str) -> list[str]:
        default, reference = (dict(results[name][path]) for path in ("default", "reference"))
        return [f"{default[figure]:,} ({reference[figure]:,})" for figure in figures]

    times: list[tuple[str, ...]] = []
    works: list[tuple[str, ...]] = []
    replays: list[tuple[str, ...]] = []
    for name, workload in WORKLOADS.items():
        size = "{width}x{height}x{num_frames}".format(**workload.fields)
        times.append((workload.title, size, *cells(name, "seconds", "card_seconds", "lone_seconds", "main_memory_gb")))
        works.append((workload.title, *cells(name, "tflop", "moved_gb", "launches", "peak_gb", "working_gb")))
        eager, replayed = (dict(results[name][path]) for path in ("default", "graphs"))
        replays.append((workload.title, *(f"{replayed[figure]:,} ({eager[figure]:,})" for figure in WITH_GRAPHS.values())))
    counts = table(("video", "size", "seconds", "the GPU computes", "a lone video", "RAM GB"), times)
    counts += "\n" + table(("video", "TFLOP", "GB moved", "launches", "peak GB", "working GB"), works)
    counts += "\n" + table(("with CUDA graphs (and without)", *WITH_GRAPHS), replays)
    own = results["aiprod"]["default"]
    ltx = results["ltx-like"]["default"]
    with_graphs = results["ltx-like"]["graphs"]["seconds"] / results["aiprod"]["graphs"]["seconds"]
    goals = [
        ("speed", f"{100 * ltx['seconds'] / own['seconds']:.0f} %", "120 to 150 %"),
        ("speed, both with CUDA graphs", f"{100 * with_graphs:.0f} %", "120 to 150 %"),
        ("speed, if no GPU waits for its host", f"{100 * ltx['card_seconds'] / own['card_seconds']:.0f} %", "120 to 150 %"),
        ("peak memory", f"{100 * own['peak_gb'] / ltx['peak_gb']:.0f} %", "70 %"),
    ]
    return counts + "\n" + table(("AIPROD v2 beside LTX-2.3, at equal steps and passes", "computed", "goal"), goals)


def _show(title: str, steps: Mapping[str, StageNeeds]) -> None:
    lines = [f"{title:24} {_describe(*steps.values())}"]
    for step, needs in steps.items():
        lines.append(f"  {step:22} {_describe(needs)}, {needs.working_bytes / 1e9:.1f} working")
        lines.append(f"      {_costliest(needs)}")
    sys.stdout.write("\n".join(lines) + "\n")
    sys.stdout.flush()


def _describe(*steps: StageNeeds) -> str:
    seconds = sum(each.seconds(CARD) for each in steps)
    needs = reduce(StageNeeds.followed_by, steps)
    return (
        f"{seconds:7.2f} s (card {needs.gpu_seconds(CARD):.2f}, host {needs.launch_seconds(CARD):.2f}) "
        f"{needs.flops / 1e12:8.0f} TFLOP {needs.moved_bytes / 1e9:7.0f} GB moved "
        f"{needs.launches:8.0f} launches {needs.peak_bytes / 1e9:5.1f} GB peak"
    )


def _costliest(needs: StageNeeds) -> str:
    """Name the operations that take the most seconds, each with its launches."""
    seconds = defaultdict[str, float](float)
    launches = defaultdict[str, float](float)
    for operation, often in needs.operations.items():
        name = f"{operation.name} in {operation.precision}" if operation.flops else operation.name
        seconds[name] += often * operation.seconds(CARD)
        launches[name] += often
    names = sorted(seconds, key=seconds.__getitem__, reverse=True)[:COSTLIEST]
    return ", ".join(f"{name} {seconds[name]:.3f} ({launches[name]:.0f})" for name in names)


if __name__ == "__main__":
    main()
