"""A model that reads the guidance scale as an input has no second pass."""

from aiprod_components.architectures import make_family
from aiprod_components.calls import EncodePrompt
from aiprod_components.pipelines import parse_request
from tests.support.components.architectures.diffusers.fixtures import FolderOf


def test_embedded_guidance_encodes_no_negative_prompt_and_costs_one_pass_a_step(folder_of: FolderOf) -> None:
    family = make_family("flux", weights=str(folder_of("flux-dev")))
    asked = {"pipeline": "native", "prompt": "a red ball", "guidance_scale": 3.5, "num_inference_steps": 4}
    plan = parse_request(asked, family=family).plan(family)
    steps = {step.name: step for step in plan.steps}
    assert steps["prompt"].call == EncodePrompt("a red ball", None)
    assert plan.work_of(steps["draft"]).network_calls == 4
