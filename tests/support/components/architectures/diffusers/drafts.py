"""Build the denoiser's call for a request, with all of its inputs computed."""

from aiprod_components.local import NoProgress
from aiprod_components.plan import fill
from tests.support.components.architectures.diffusers.apart import CPU
from tests.support.components.architectures.diffusers.asking import PROMPT, SEED, pattern, sent

IMAGES = {"image": "input_reference", "last_frame": "last_frame"}


def draft_of(served, *, steps=4, **fields):
    """Return the first call of a denoiser, with the pictures that the model needs."""
    needed = {IMAGES[name]: sent(pattern(served.side, shift=len(name))) for name in served.family.required_fields - fields.keys()}
    results = {}
    for step in served.read(**{"num_inference_steps": steps} | needed | fields).plan.steps:
        call = fill(step.call, results)
        if call.stage == "denoiser":
            return call
        results[step.name] = served.stages[step.stage_id].run(call, NoProgress())
    raise AssertionError("the plan has no draft")


def latents_in(draft):
    return draft.open(CPU)[0][0]


def drawn(denoiser, call):
    return latents_in(denoiser.run(call, NoProgress()))


def distance(made, expected):
    return ((made - expected).norm() / expected.norm()).item()


def body_of(served, **fields):
    needed = {IMAGES[name]: sent(pattern(served.side, shift=len(name))) for name in served.family.required_fields}
    size = {"size": f"{served.side}x{served.side}", "num_frames": served.frames}
    return {"prompt": PROMPT, "seed": SEED, "num_inference_steps": 6, **size, **needed, **fields}
