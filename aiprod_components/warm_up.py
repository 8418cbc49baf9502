"""Warm up a loaded stage with a small dummy call, before the first request.

The first call loads GPU kernels and triggers compilation. If an option cannot work on this device, the warm-up also
reveals that at startup instead of in a user's request.
"""

import logging
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, cast

import torch

from aiprod_components.devices.out_of_memory import is_out_of_memory
from aiprod_components.errors import CancelledError, ConfigError
from aiprod_components.families.base import REFINING_STAGES, Family
from aiprod_components.local import NoProgress
from aiprod_components.stage_table import SAMPLING_STAGES
from aiprod_components.stages.base import SteppedStage, run_steps
from aiprod_components.stages.distributed.rank_group import without_compiling

log = logging.getLogger(__name__)

# Sampler steps to run. The sampler UniPC first solves a linear system in its third step, which loads the library cuSOLVER.
WARM_UP_STEPS = 3


def warm_up(family: Family, name: str, stage: Any, *, device: torch.device) -> None:
    """Run a dummy call through the stage `name`, if it is on a GPU or is compiled. Raises ConfigError if the call fails.

    Compiled code is specialized for the first shapes that it sees, so a compiled stage warms up with the default video
    if that fits in memory.
    """
    compiles = name in SAMPLING_STAGES and getattr(family.options, "compile", False)
    if device.type == "cpu" and not compiles:  # a CPU has no kernels to load
        return
    # The shapes of the dummy inputs come from the outline, a copy of the model without weights. Remote and generic models have none.
    if family.architecture.outline is None:
        return
    if name in family.plugins.stage_names:  # a plugin's valid inputs are unknown here, so it must warm itself up
        return
    # Without its weights, no request can use this stage. The upsampler and the refiner are usable only together.
    if family.missing_for(REFINING_STAGES if name in REFINING_STAGES else [name]):
        return
    try:
        has_run_default_size = compiles and _try_default_size(family, name, stage)
        if not has_run_default_size:
            _run_dummy_call(family, name, stage, is_small=True)
        elif device.type != "cpu":
            # The default size ran only one sampler step. A small call runs WARM_UP_STEPS, to load the remaining kernels.
            with without_compiling():  # otherwise the blocks would be compiled for this size too
                _run_dummy_call(family, name, stage, is_small=True)
    except Exception as error:  # compilers and kernels raise errors of any type
        cause = f"{type(error).__name__}: {' '.join(str(error).split())[:400]}"
        if is_out_of_memory(error):
            way_out = "see `aiprod fit` for the memory that it needs"
        elif compiles:
            way_out = "leave compile out, or see with `aiprod doctor --gpu` which options work here"
        else:
            way_out = "see with `aiprod doctor --gpu` which options work here"
        raise ConfigError(f"stage {name} of {family.name} failed on {device.type} in its warm-up ({cause}); {way_out}") from error
    if device.type != "cpu":
        torch.get_device_module(device).empty_cache()  # other stages may share the GPU


def _try_default_size(family: Family, name: str, stage: Any) -> bool:
    """Warm up with the default video size. Return False if that runs out of memory."""
    try:
        _run_dummy_call(family, name, stage, is_small=False)
    except RuntimeError as error:
        if not is_out_of_memory(error):
            raise
        return False
    return True


def _run_dummy_call(family: Family, name: str, stage: Any, *, is_small: bool) -> None:
    """Run a dummy call for the smallest or the default video. A sampler stops after its first steps."""
    from aiprod_components.trial_calls import trial_call  # imports all pipelines, which a replica needs for nothing else

    try:
        call = trial_call(family, name, is_small=is_small)
    except Exception:  # the dummy call could not be built; the stage itself may still work
        log.exception("stage %s is not warmed up: no call could be made for it", name)
        return
    steps = WARM_UP_STEPS if is_small else 1
    progress = _FirstSteps(steps) if name in (*SAMPLING_STAGES, "prompt_enhancer") else NoProgress()
    with suppress(CancelledError):
        if isinstance(stage, SteppedStage):
            run_steps(stage, call, progress, watch=cast(Any, stage.preview))
        else:
            stage.run(call, progress)


@dataclass(frozen=True)
class _FirstSteps:
    """Stops a call after `count` steps, and before its end, where the result of dummy inputs might be refused."""

    count: int

    def advance(self, done: int, total: int) -> None:
        if done >= min(self.count, total):
            raise CancelledError("these steps are enough")
