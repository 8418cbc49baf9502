"""Rehearse the published models, and keep their costs for the tests of layouts and the shipped overlays.

python -m benchmarks.sizing.stage_costs [--models wan2.2-5b,mochi]

The models have their published widths and no weights, so every figure is computed.
"""

import json
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from aiprod.capacity.layouts.rehearsed_costs import rehearse_models
from aiprod.capacity.pools import pools_of
from aiprod_components.families.base import RANDOM_WEIGHTS
from benchmarks.measuring import read_options
from testbed.instruments.fitting_configs import MODELS, USUAL_GPUS, default_costs
from testbed.instruments.stage_costs import FILE, read_records
from testbed.models.tiny_diffusers import write_model
from testbed.models.true_sizes import write_true_model


def main() -> None:
    options = read_options(__doc__, models=",".join([*MODELS, "aiprod"]))
    records = dict(read_records())
    with TemporaryDirectory() as scratch:
        tiny = cache(lambda name: write_model(name, Path(scratch, "tiny", name)))
        for name in options.models.split(","):
            if name == "aiprod":
                costs = rehearse_models([{"name": name, "weights": RANDOM_WEIGHTS}], pools_of(USUAL_GPUS))
            else:
                costs = default_costs(write_true_model(name, Path(scratch, name), tiny=tiny))
            (model,) = costs.models
            text = model.model_dump_json(exclude_defaults=True)
            records[name] = json.loads(text, parse_float=_rounded) | {"args": {"name": model.name}}
            lines = [f'"{each}":{json.dumps(records[each], separators=(",", ":"))}' for each in sorted(records)]
            FILE.write_text("{\n" + ",\n".join(lines) + "\n}\n", encoding="utf-8")


def _rounded(number: str) -> float:
    return float(f"{float(number):.4g}")


if __name__ == "__main__":
    main()
