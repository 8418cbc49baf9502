"""Warm stages up on the pretend device, in a process of its own."""

import gc
from pathlib import Path

from aiprod_components.architectures import make_family
from aiprod_components.errors import ConfigError
from aiprod_components.families.base import REFINING
from aiprod_components.stages import make_stage, stages_of
from aiprod_components.warm_up import warm_up
from testbed.pretend_device import MEMORY, PRETEND
from tests.support.stages.on_a_device import family_for


def cold_stages(model: str, folder: str) -> list[str]:
    """Return the stages that computed nothing on the device in their warm-up."""
    family, cold = family_for(model.removesuffix("-split"), Path(folder)), list[str]()
    if model.endswith("-split"):
        family = make_family("it", weights=str(family.weights), split=True)
    for name in stages_of(family):
        if not family.missing_for(REFINING if name in REFINING else [name]):
            stage = make_stage(name, family, device=PRETEND)
            gc.collect()  # the stage before
            MEMORY.reset_peak()
            weights = MEMORY.peak
            warm_up(family, name, stage, device=PRETEND)
            cold += [name] * (MEMORY.peak == weights)
    return cold


def error_on_a_full_card() -> str:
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
