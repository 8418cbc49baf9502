"""Measure how long simulated H100s wait for the host, on the real server: results/idle_cards.json

python -m benchmarks.idle_gpus [--only fastwan,a14b,ltx,retake,canny] [--forms shared,pools]

--seconds  the least length of a case's window
--jobs     how many unfinished videos the server has at any time
--cores    how many cores this machine's stand for
--out      the file of results; each case replaces its own entry as soon as it is measured

benchmarks/simulated-gpus.md has the method. Linux only.
"""

import json
import sys
from itertools import groupby
from pathlib import Path
from typing import Any

from aiprod_components.devices.cores import usable_cores
from benchmarks.idle_gpus.page import RESULT, read_cases
from benchmarks.idle_gpus.server import serve_model
from benchmarks.idle_gpus.window import measure
from benchmarks.idle_gpus.workloads import FORMS, WORKLOADS, write_footage
from benchmarks.measuring import circumstances, read_options


def main() -> None:
    options = read_options(__doc__, only=",".join(WORKLOADS), forms=",".join(FORMS), seconds=180.0, jobs=6, cores=8, out=RESULT)
    names = _choose("--only", options.only, tuple(WORKLOADS))
    forms = _choose("--forms", options.forms, FORMS)
    cores = usable_cores()
    stretch = options.cores / cores
    for name in names:
        write_footage(WORKLOADS[name].height, WORKLOADS[name].width)  # or a replica would write it
    for form in forms:
        for model, of_model in groupby(names, key=lambda name: WORKLOADS[name].model):
            with serve_model(model, form, cores=cores) as server:
                for name in of_model:
                    figures = measure(server, WORKLOADS[name], stretch=stretch, seconds=options.seconds, jobs=options.jobs)
                    setup = {"layout": server.layout, "stretch": stretch, "jobs": options.jobs}
                    _save(options.out, f"{name} {form}", {**setup, **figures})


def _choose(option: str, given: str, known: tuple[str, ...]) -> list[str]:
    chosen = given.split(",")
    if not set(chosen) <= set(known):
        sys.exit(f"{option} is {given!r}; choose from {','.join(known)}")
    return [name for name in known if name in chosen]


def _save(file: Path, case: str, result: dict[str, Any]) -> None:
    cases = read_cases(file) | {case: circumstances("av", "ray", "torch") | result}
    file.write_text(json.dumps(cases, indent=2) + "\n", encoding="utf-8")
    sys.stderr.write(f"{case}: {json.dumps(result, indent=2)}\n")


if __name__ == "__main__":
    main()
