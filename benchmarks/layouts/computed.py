"""Compute where pools win and where they lose: the planner's best layout of each form, for throughput and for a lone video."""

import json
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from aiprod.capacity.layouts.costs import Costs
from aiprod.capacity.layouts.latency import simulate_rate
from aiprod.capacity.layouts.layout import Layout
from aiprod.capacity.layouts.planner import plan_groups, plan_layout
from aiprod.capacity.layouts.rehearsed_costs import rehearse_models
from aiprod.capacity.pools import parse_gpus
from aiprod.capacity.timing.exchanges import MAX_RANKS
from benchmarks.measuring import read, save, table, write_part
from testbed.models.tiny_diffusers import write_model
from testbed.models.true_sizes import NAMED_LTX2, write_true_model

NAME = "layouts_computed"
LONE = 0.001  # videos an hour, at which none meets another
HEADS = (
    "video",
    "GPUs",
    "videos an hour: whole replicas",
    "pools",
    "pools / whole",
    "a lone video, s: whole replica",
    "pools with ranks",
    "shared group",
)
MARKS = {"float8": "f", "group": "o", "conditioning": "c", True: "s"}  # the value of an option that the planner adds


@dataclass(frozen=True)
class Case:
    title: str
    model: str
    gpus: Sequence[str]
    request: Mapping[str, Any] = field(default_factory=dict[str, Any])
    args: Mapping[str, Any] = field(default_factory=dict[str, Any])


EXACT = {"attention": "flash3"}
SAGE = {"attention": "sage"}
EIGHT_PASSES = {"num_inference_steps": 8}
FULL_HD = {"size": "1920x1088"}
CASES = (
    Case("H3, 8 passes, 480p", "minimax-h3", ["H100:8"], EIGHT_PASSES | {"size": "864x480"}, EXACT),
    Case("H3, 8 passes, Sage", "minimax-h3", ["H100:8", "PRO 6000:8", "5090:8", "4090:8"], EIGHT_PASSES, SAGE),
    Case("H3, 8 passes, Sage, `float8_products`", "minimax-h3", ["H100:8"], EIGHT_PASSES, SAGE | {"precision": "float8_products"}),
    Case("H3, 49 passes", "minimax-h3", ["H100:2", "H100:8"], {}, EXACT),
    Case("LTX-2.3 distilled, 720p", "ltx2.3-distilled", ["L40S:8"], {"size": "1280x704"}),
    Case("LTX-2.3 distilled, 1080p", "ltx2.3-distilled", ["H100:8"], FULL_HD, EXACT),
    Case("the same with `cuda_graphs`", "ltx2.3-distilled", ["H100:8"], FULL_HD, EXACT | {"cuda_graphs": True}),
    Case("Wan A14B, 720p, 80 passes", "wan2.2-t2v", ["H100:8", "L40S:8"], {"size": "1280x720"}, EXACT),
    Case("FastWan 5B", "fastwan2.2-5b", ["H100:8"], {}, EXACT),
    Case("Qwen-Image, 8 passes", "qwen-image", ["4090:8"], EIGHT_PASSES | {"guidance_scale": 1}),
)


def main() -> None:
    with TemporaryDirectory() as scratch:
        tiny = cache(lambda name: write_model(name, Path(scratch, "tiny", name)))
        folder_of = cache(lambda name: write_true_model(name, Path(scratch, name), tiny=tiny))
        rows = [row for case in CASES for row in compare(case, folder_of)]
    save(NAME, {"rows": rows}, packages=("torch", "diffusers"))
    write_part("layouts computed", describe(read(NAME)))


def compare(case: Case, folder_of: Callable[[str], Path]) -> list[dict[str, Any]]:
    """Return a row for each of a case's GPUs."""
    args = {"name": "ltx2" if case.model in NAMED_LTX2 else "it", "weights": str(folder_of(case.model)), **case.args}
    costs = _without_files(rehearse_models([args], parse_gpus(",".join(case.gpus)), [(case.request, 1.0)], with_ranks=True))
    rows: list[dict[str, Any]] = []
    for gpus in case.gpus:
        pools = parse_gpus(gpus)
        whole, pooled = (plan_layout(costs, pools, form=form).layout for form in ("shared", "pools"))
        groups = plan_groups(costs, pools, node_gpus=MAX_RANKS)
        row = {
            "video": case.title,
            "gpus": f"{pools[0].max_gpus} {pools[0].gpu_kind.name}",
            "whole": _figures(costs, whole),
            "pools": _figures(costs, pooled),
            "pools_with_ranks": _fastest(costs, [each for each in groups if not each.has_shared_group]),
            "shared_group": _fastest(costs, [each for each in groups if each.has_shared_group]),
        }
        sys.stdout.write(f"{json.dumps(row)}\n")
        rows.append(row)
    return rows


def _without_files(costs: Costs) -> Costs:
    """Leave out the latency of encoding the mp4, which depends on the host's cores."""
    record = costs.model_dump()
    for call in (call for model in record["models"] for request in model["requests"] for call in request["calls"]):
        call["host"] = 0.0
    return Costs.model_validate(record)


def _figures(costs: Costs, layout: Layout) -> dict[str, Any]:
    (options,) = layout.added_options.values()
    return {
        "videos_an_hour": round(layout.videos_per_hour, 1),
        "lone_seconds": round(simulate_rate(costs, layout, LONE).seconds_by_quantile[0.5], 2),
        "ranks": [each.ranks_per_replica for each in layout.deployments if each.ranks_per_replica > 1],
        "options": dict(options),
    }


def _fastest(costs: Costs, layouts: Sequence[Layout]) -> dict[str, Any] | None:
    return min((_figures(costs, each) for each in layouts), key=lambda each: each["lone_seconds"], default=None)


def describe(result: Mapping[str, Any]) -> str:
    rows = [
        (
            row["video"],
            row["gpus"],
            _cell(row["whole"], "videos_an_hour"),
            _cell(row["pools"], "videos_an_hour"),
            f"{row['pools']['videos_an_hour'] / row['whole']['videos_an_hour']:.2f}",
            *(_cell(row[form], "lone_seconds") for form in ("whole", "pools_with_ranks", "shared_group")),
        )
        for row in result["rows"]
    ]
    return f"Computed on {result['date'][:10]} at `{result['commit'][:7]}`.\n\n{table(HEADS, rows)}"


def _cell(figures: Mapping[str, Any] | None, name: str) -> str:
    """Return a figure, with its layout's ranks and options in brackets."""
    if figures is None:
        return "–"
    number = f"{figures[name]:,.0f}" if figures[name] >= 100 else f"{figures[name]:.1f}"
    notes = ["+".join(map(str, figures["ranks"])), *(MARKS[value] for value in figures["options"].values())]
    return f"{number} ({', '.join(filter(None, notes))})" if any(notes) else number
