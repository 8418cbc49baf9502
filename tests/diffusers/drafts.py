"""requests -> the calls of their denoiser, with all inputs made"""

from aiprod_components.local import NoProgress
from aiprod_components.plan import fill
from tests.diffusers.apart import CPU
from tests.diffusers.asking import pattern, sent

PICTURES = {"image": "input_reference", "last_frame": "last_frame"}


def draft_of(served, *, steps=4, **fields):
    """Return the first call of a denoiser, with the pictures that the model needs."""
    needed = {PICTURES[name]: sent(pattern(served.side, shift=len(name))) for name in served.family.required_fields}
    results = {}
    for step in served.read(**{"num_inference_steps": steps} | needed | fields).plan.steps:
        call = fill(step.call, results)
        if call.stage == "denoiser":
            return call
        results[step.name] = served.stages[step.place].run(call, NoProgress())
    raise AssertionError("the plan has no draft")


def latents_in(draft):
    return draft.open(CPU)[0][0]


def drawn(denoiser, call):
    return latents_in(denoiser.run(call, NoProgress()))


def distance(made, expected):
    return ((made - expected).norm() / expected.norm()).item()
