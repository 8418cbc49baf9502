"""a folder's scheduler and what a request says of the schedule -> the scheduler of one call"""

import copy
import functools
from typing import Any

import numpy as np

from aiprod_components.calls import Schedule


def make_scheduler(own: Any, schedule: Schedule, *, steps: int) -> Any:
    """Return a new scheduler. With a shift alone it is the folder's, as diffusers' examples change it."""
    from diffusers.schedulers.scheduling_flow_match_euler_discrete import FlowMatchEulerDiscreteScheduler as Euler
    from diffusers.schedulers.scheduling_unipc_multistep import UniPCMultistepScheduler as UniPC

    shift_name = "flow_shift" if "flow_shift" in own.config else "shift"
    is_unipc = schedule.sampler == "unipc" or (schedule.sampler is None and isinstance(own, UniPC))
    if schedule.sigmas is None and (schedule.sampler is None or (is_unipc and isinstance(own, UniPC))):
        if schedule.flow_shift is None:
            return copy.deepcopy(own)
        changed: dict[str, Any] = {shift_name: schedule.flow_shift, "use_dynamic_shifting": False}
        return own.from_config(own.config, **changed)
    if schedule.sigmas is None:
        # Evenly down to 1 / steps, as few-step models are trained. Euler's own levels would end with a step from almost no noise.
        even, shift = np.linspace(1, 1 / steps, steps), schedule.flow_shift or own.config[shift_name]
        levels = shift * even / (1 + (shift - 1) * even)
    else:
        levels = np.array(schedule.sigmas[:-1])
    scheduler: Any = (
        UniPC(prediction_type="flow_prediction", use_flow_sigmas=True)
        if is_unipc
        else Euler(invert_sigmas=own.config.get("invert_sigmas", False), stochastic_sampling=schedule.sampler == "lcm")
    )
    # Wan's pipelines pass no levels on, and others pass their own.
    set_levels = scheduler.set_timesteps
    scheduler.set_timesteps = functools.wraps(set_levels)(lambda *_, device=None, **__: set_levels(sigmas=levels.copy(), device=device))
    return scheduler
