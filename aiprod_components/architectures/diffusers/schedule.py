"""Build the scheduler for one request, from the model's own scheduler and the request's sampler, flow shift or sigmas."""

import copy
import functools
from typing import Any

import numpy as np
from numpy.typing import NDArray

from aiprod_components.calls import Schedule


def noise_levels(schedule: Schedule, *, steps: int, own_shift: float | None) -> NDArray[np.float64]:
    """Return the noise level at the start of each step: the request's sigmas, or else evenly spaced levels with the flow shift applied.

    `own_shift` is the model's flow shift, which applies if the request sets none.

    Before the shift, the last level is 1 / steps, which is how few-step models are trained. The default levels of
    diffusers' Euler scheduler would end near 0, so that the last step would start from almost no noise.
    """
    if schedule.sigmas is not None:
        return np.array(schedule.sigmas[:-1])  # the last sigma is 0, and starts no step
    unshifted = np.linspace(1, 1 / steps, steps)
    shift = schedule.flow_shift or own_shift or 1.0
    return shift * unshifted / (1 + (shift - 1) * unshifted)


def make_scheduler(model_scheduler: Any, schedule: Schedule, *, steps: int) -> Any:
    """Return a new scheduler for a request. `model_scheduler` is the model's scheduler.

    If the request changes nothing, or only the flow shift, the result is a copy of `model_scheduler`, as in diffusers' examples.
    Otherwise it is a UniPC or Euler scheduler with the levels of `noise_levels`.
    """
    from diffusers.schedulers.scheduling_flow_match_euler_discrete import FlowMatchEulerDiscreteScheduler as Euler
    from diffusers.schedulers.scheduling_unipc_multistep import UniPCMultistepScheduler as UniPC

    shift_name = "flow_shift" if "flow_shift" in model_scheduler.config else "shift"  # the key differs by scheduler class
    is_unipc = schedule.sampler == "unipc" or (schedule.sampler is None and isinstance(model_scheduler, UniPC))
    keeps_sampler = schedule.sampler is None or (is_unipc and isinstance(model_scheduler, UniPC))
    if schedule.sigmas is None and keeps_sampler:
        if schedule.flow_shift is None:
            return copy.deepcopy(model_scheduler)
        changed: dict[str, Any] = {shift_name: schedule.flow_shift, "use_dynamic_shifting": False}
        return model_scheduler.from_config(model_scheduler.config, **changed)
    levels = noise_levels(schedule, steps=steps, own_shift=model_scheduler.config.get(shift_name))
    scheduler: Any = (
        UniPC(prediction_type="flow_prediction", use_flow_sigmas=True)
        if is_unipc
        else Euler(invert_sigmas=model_scheduler.config.get("invert_sigmas", False), stochastic_sampling=schedule.sampler == "lcm")
    )
    # A diffusers pipeline calls `set_timesteps` itself: Wan's without levels, and others with their own levels.
    # So replace the method by one that always sets our levels, and ignores all arguments but the device.
    set_levels = scheduler.set_timesteps
    scheduler.set_timesteps = functools.wraps(set_levels)(lambda *_, device=None, **__: set_levels(sigmas=levels.copy(), device=device))
    return scheduler
