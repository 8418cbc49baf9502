"""A few-step model keeps the noise levels that it was trained at."""

from dataclasses import replace

import pytest

from aiprod_components.architectures.diffusers.family import describe_model
from aiprod_components.architectures.diffusers.kinds import KINDS
from aiprod_components.pipelines import parse_request

TRAINED = {"FastWan 2.1": (1.0, 0.757, 0.522, 0.0), "FastWan 2.2 5B": (1.0, 0.757, 0.522, 0.0)}


def ask(title, **fields):
    family = replace(describe_model("wan", next(kind for kind in KINDS if kind.title == title)), own_shift=3.0)
    request = parse_request({"prompt": "a fox", **fields}, family=family)
    draft = next(step.call for step in request.plan(family).steps if step.name == "draft")
    return draft.schedule.sigmas, request.warnings_for(family)


@pytest.mark.parametrize("title", TRAINED)
def test_naming_their_number_changes_nothing(title):
    assert ask(title, num_inference_steps=3) == ask(title) == (TRAINED[title], [])


@pytest.mark.parametrize("fields", [{"num_inference_steps": 4}, {"num_inference_steps": 3, "flow_shift": 5.0}])
def test_another_schedule_gets_a_warning(fields):
    sigmas, (warning,) = ask("FastWan 2.1", **fields)
    assert sigmas is None and "trained for 3 steps at fixed noise levels" in warning
