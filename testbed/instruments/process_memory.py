"""Compare the memory of a rehearsal with the peak of a process. Linux only."""

import multiprocessing
import os
import re
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any
from unittest import mock

import torch

from aiprod.capacity.rehearsal.runner import outlined, rehearse
from aiprod.capacity.sample_requests import smallest_request
from aiprod_components.architectures import make_family
from aiprod_components.families.base import Family
from aiprod_components.pipelines import parse_request
from aiprod_components.plan import Call, Plan, fill
from aiprod_components.stages import make_stage
from testbed.instruments.allocator_memory import run_call

PRECISION = "float32"  # most CPUs would take hours for bfloat16
RETURNING = {"MALLOC_MMAP_THRESHOLD_": "65536"}  # or the process would keep what tensors have freed


def compare(folder: Path, stage: str, **video: int) -> dict[str, Any]:
    """Return the most bytes beside a stage's weights that were rehearsed, and that a process took."""
    family = make_family("it", weights=str(folder), precision=PRECISION)
    small = _rehearse(family, smallest_request(family).model_copy(update={"num_inference_steps": 2}).plan(family))
    large = _rehearse(family, parse_request({"prompt": "waves", "num_inference_steps": 2, **video}, family=family).plan(family))
    with mock.patch.dict(os.environ, RETURNING), ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as child:
        taken = child.submit(_rise_of_peak, folder, warm_up=small[stage][0], call=large[stage][0]).result()
    return {"stage": stage, **video, "rehearsed": large[stage][1], "taken": taken}


def _rehearse(family: Family, plan: Plan) -> dict[str, tuple[Call[Any], int]]:
    """Return each stage's call, with zeros as its inputs, and the bytes that it needs beside the weights."""
    results: dict[str, Any] = {}
    found: dict[str, tuple[Call[Any], int]] = {}
    for step in plan.steps:
        call = fill(step.call, results)
        needs, results[step.name] = rehearse(outlined(family), call)
        found[call.stage] = call, needs.working_bytes
    return found


def _rise_of_peak(folder: Path, *, warm_up: Call[Any], call: Call[Any]) -> int:
    """Return by how much the resident memory rises during a call. The call before it reads the weights and the libraries."""
    with mock.patch("aiprod_components.architectures.diffusers.denoiser.fit_colour_map", return_value=None):  # a minute, for previews
        stage = make_stage(call.stage, make_family("it", weights=str(folder), precision=PRECISION), device=torch.device("cpu"))
    with torch.inference_mode():
        run_call(stage, warm_up)
        Path("/proc/self/clear_refs").write_text("5")  # the peak starts anew
        before = _status("VmRSS")
        run_call(stage, call)
    return _status("VmHWM") - before


def _status(name: str) -> int:
    return 1024 * int(re.findall(rf"{name}:\s*(\d+) kB", Path("/proc/self/status").read_text())[0])
