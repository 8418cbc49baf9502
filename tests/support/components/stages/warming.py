"""Warm stages up on the pretend device, in a process of its own."""

import gc
import re
from pathlib import Path
from unittest import mock

from aiprod_components.architectures import make_family
from aiprod_components.errors import ConfigError
from aiprod_components.families.base import REFINING_STAGES
from aiprod_components.local import LocalStages
from aiprod_components.stages import make_stage, stages_of
from aiprod_components.warm_up import warm_up
from testbed import pretend_device
from testbed.pretend_device import MEMORY, PRETEND
from tests.support.components.stages.on_a_device import family_for, results_of

# In the names of operations that CUDA leaves to cuSOLVER, cuFFT, cuDNN and cuBLAS.
LIBRARIES = re.compile(r"linalg_\w+|fft|conv|attention|mm|matmul|linear")


def cold_stages(model: str, folder: str) -> list[str]:
    """Return the stages that computed nothing on the device in their warm-up."""
    family, cold = family_for(model.removesuffix("-split"), Path(folder)), list[str]()
    if model.endswith("-split"):
        family = make_family("it", weights=str(family.weights), split=True)
    for name in stages_of(family):
        if not family.missing_for(REFINING_STAGES if name in REFINING_STAGES else [name]):
            stage = make_stage(name, family, device=PRETEND)
            gc.collect()  # the stage before
            MEMORY.reset_peak()
            weights = MEMORY.peak
            warm_up(family, name, stage, device=PRETEND)
            cold += [name] * (MEMORY.peak == weights)
    return cold


def cold_operations(model, folder):
    """Return by stage the operations of libraries that a request has on the device, and the warm-up has not."""
    family = family_for(model, Path(folder))
    stages = LocalStages(family, device=PRETEND)
    asked = {"num_inference_steps": 4} if family.architecture.name == "diffusers" else {}
    compute = pretend_device.compute
    seen = set()
    cold = {}

    def noting(func, *given):
        seen.update(LIBRARIES.findall(func.__name__))
        return compute(func, *given)

    for name in stages_of(family):
        stages[name]  # loading computes too
    with mock.patch.object(pretend_device, "compute", noting):
        for step, _ in results_of(asked, family, stages):
            name = step.partition(".")[0]
            requested = set(seen)
            seen.clear()
            warm_up(family, name, stages[name], device=PRETEND)
            cold[step] = requested - seen
            seen.clear()
    return {step: names for step, names in cold.items() if names}


def error_on_a_full_gpu() -> str:
    family = family_for("miniature", Path())
    stage = make_stage("denoiser", family, device=PRETEND)
    gc.collect()  # or what earlier tests have left could make room later
    before, MEMORY.limit = MEMORY.limit, MEMORY.live + 1000
    try:
        warm_up(family, "denoiser", stage, device=PRETEND)
    except ConfigError as error:
        return error.message
    finally:
        MEMORY.limit = before
    return ""
