"""The declaration of AIPROD's own graph says what its plans do."""

from itertools import groupby

import pytest

from aiprod.capacity.sample_requests import PROMPT, grey_image
from aiprod_components.architectures import make_family
from aiprod_components.graph import BUILT_IN
from aiprod_components.pipelines import build_request
from aiprod_components.values import Footage, FootageShape, InputImage


@pytest.mark.parametrize("pipeline", [each for each in BUILT_IN.pipelines if each.calls], ids=lambda each: each.name)
def test_a_pipeline_calls_the_stages_that_it_declares(pipeline):
    family = make_family("miniature")
    video = family.video
    image = InputImage(grey_image(family))
    reference = Footage(b"", FootageShape(video.width, video.height, video.seconds, video.frame_rate))
    media = {
        "ic_lora": {"reference_video": {"footage": reference}, "control": "flow"},
        "keyframe_interpolation": {"keyframes": [{"picture": image, "frame": 0}, {"picture": image, "frame": 8}]},
    }
    plan = build_request(pipeline.name, {"prompt": PROMPT, **media.get(pipeline.name, {})}, family=family).plan(family)
    stages = (step.call.stage for step in plan.steps if not step.call.stage.startswith("audio_"))
    assert [stage for stage, _ in groupby(stages)] == pipeline.calls.split()
