"""Run one stage of a modular model, on the inputs that another model has made."""

import torch

from aiprod_components.devices.detection import CPU
from aiprod_components.local import NoProgress
from aiprod_components.plan import fill
from tests.support.components.architectures.modular.original import BODY


def run(served, stage, *, given, **fields):
    """Return the result of one of a model's stages. The model `given` makes its inputs."""
    results = {}
    for step in served.read(**BODY | fields).plan.steps:
        if step.stage_id == stage:
            return served.stages[stage].run(fill(step.call, results), NoProgress())
        results[step.name] = given.stages[step.stage_id].run(fill(step.call, results), NoProgress())
    raise AssertionError(f"no step for {stage}")


def latents_of(served, *, given, **fields):
    return torch.cat([each.flatten() for each in run(served, "denoiser", given=given, **fields).open(CPU).values()])
