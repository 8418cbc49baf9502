"""Set and observe the noise levels at which a pipeline calls its transformers."""

import diffusers
from torch.nn.modules.module import register_module_forward_hook


def shifted(pipeline, shift):
    if shift is not None:
        pipeline.scheduler = diffusers.UniPCMultistepScheduler.from_config(pipeline.scheduler.config, flow_shift=shift)
    return pipeline


def passes_of(served, **fields):
    """Return the noise levels at which each transformer is called."""
    seen = {}

    def note(module, args, named, made):
        if isinstance(module, diffusers.WanTransformer3DModel):
            seen.setdefault(module, []).append(int(named["timestep"].flatten()[0].round()))

    with register_module_forward_hook(note, with_kwargs=True):
        served.make(**fields)
    return list(seen.values())
