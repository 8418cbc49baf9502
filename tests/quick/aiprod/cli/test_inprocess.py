"""Test that settings become, in this process, the request that a server would read."""

import pytest

from aiprod.cli.videos import inprocess
from aiprod_client import Keyframe, VideoSettings
from aiprod_components.architectures import make_family
from aiprod_components.calls import Denoise
from aiprod_components.errors import InvalidRequestError
from tests.support.bodies import picture

FAMILY = make_family("miniature")


@pytest.mark.parametrize("strength", [0.0, 2.0])
def test_a_strength_out_of_range_is_named_as_it_was_given(strength: float) -> None:
    with pytest.raises(InvalidRequestError, match=r"^image_strength: "):
        inprocess.plan_request("a red ball", VideoSettings(image=picture(), image_strength=strength), family=FAMILY)


@pytest.mark.parametrize("name", ["prompt", "num_frames", "loras"])
def test_a_field_that_is_given_twice_is_refused(name: str) -> None:
    with pytest.raises(ValueError, match=f"more gives {name}, which is given already"):
        VideoSettings(num_frames=33, loras={"distilled": 1.0}, more={name: 65}).body("a red ball")


def test_images_in_between_and_loras_and_other_fields_are_in_the_request() -> None:
    settings = VideoSettings(
        keyframes=(Keyframe(picture(), 0), Keyframe(picture(), 16, 0.5)), loras={"distilled": 0.5}, more={"sampler": "heun"}
    )
    asked = inprocess.plan_request("a red ball", settings, family=FAMILY)
    assert asked.request.pipeline == "keyframe_interpolation"
    draft = next(step.call for step in asked.plan.steps if step.name == "draft")
    assert isinstance(draft, Denoise)
    assert [(guide.frame, guide.strength) for guide in draft.guides] == [(16, 0.5)]
    assert ([(use.name, use.scale) for use in draft.loras], draft.sampling.sampler) == ([("distilled", 0.5)], "heun")
