"""The rehearsed costs of each published model's default video, kept so that layouts need no rehearsal."""

import json
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import Any

from aiprod.capacity.layouts.costs import DATA_SHEET_SOURCE, Costs

FILE = Path(__file__).with_suffix(".json")  # written by `python -m benchmarks.sizing.stage_costs`
OF_ALL_WANS = ("text_encoder", "vae_encoder", "vae_decoder", "optical_flow")


@cache
def read_records() -> dict[str, Any]:
    return json.loads(FILE.read_text(encoding="utf-8"))


def recorded(name: str) -> Costs:
    """Return the costs of a short name, or of `aiprod`."""
    return Costs(models=(read_records()[name],), source=DATA_SHEET_SOURCE)


def recorded_wans(names: Sequence[str]) -> Costs:
    """Return the costs of Wans with one text encoder and one VAE, which are asked equally often."""
    models = json.loads(json.dumps([read_records()[name] for name in names]))
    for name, model in zip(names, models, strict=True):
        model["args"] = {"name": name}
        for stage, cost in (item for variant in model["variants"] for item in variant["stages"].items()):
            if stage not in OF_ALL_WANS:
                cost["networks"] = {f"{name} {key}": size for key, size in cost["networks"].items()}
            for field in cost.keys() & {"host_seconds", "streamed"}:
                cost[field] /= len(names)
            for way in cost["ways"]:
                way["seconds"] = {gpu: each / len(names) for gpu, each in way["seconds"].items()}
    return Costs(models=models, source=DATA_SHEET_SOURCE)
