"""Plans of text_to_audio, and the fields that it refuses."""

from dataclasses import replace
from typing import Any

import pytest

from aiprod_components.calls import Guidance
from aiprod_components.errors import InvalidRequestError
from aiprod_components.pipelines import parse_request
from aiprod_components.pipelines.request.derived import extend_request, remix_request
from aiprod_components.plan import Plan, cost_of
from tests.support.components.pipelines.planning import calls_of
from tests.support.components.pipelines.plans import GOLDEN, SILENT, SOUNDING, line, plan_of

GUIDED_AUDIO = replace(
    SOUNDING, sampling=replace(SOUNDING.sampling, audio_guidance=Guidance(7.0, 0.7, 1.0, (2,), modality_scale=3.0), draft_shift=2.05)
)


def audio_plan(**record: Any) -> Plan:
    return plan_of(GUIDED_AUDIO, pipeline="text_to_audio", **record)


def test_an_audio_alone_is_guided_as_the_family_guides_audio_and_costs_what_its_audio_latents_do():
    calls, costs = calls_of(audio_plan(num_frames=30)), [cost_of(audio_plan(num_frames=frames)) for frames in (30, 60)]
    assert calls["draft"].sampling.guidance == Guidance(7.0, 0.7, 1.0, (2,)) and calls["draft"].sampling.audio_guidance == Guidance()
    assert calls["draft"].work(SOUNDING.grid).tokens == calls["sound"].work(SOUNDING.grid).tokens == 47
    assert costs[0] < costs[1] < 2.1 * costs[0] < cost_of(plan_of(SOUNDING, num_frames=29)) and calls["sound"].container == "m4a"
    plain = calls_of(audio_plan(guidance_scale=1, skip_guidance=None))
    assert plain["draft"].sampling.guidance == Guidance() and plain["prompt"].negative_prompt is None
    enhanced = audio_plan(num_frames=SOUNDING.chaining.window + 30)
    assert line(enhanced) == GOLDEN["text_to_audio"], "however long it is"


FOR_IMAGES = (
    *("height", "width", "image", "first_frame_model", "camera", "double_frame_rate", "next_prompts", "extends"),
    *("modality_guidance_scale", "audio_guidance", "best_of", "quality_threshold"),
)


@pytest.mark.parametrize(
    ("record", "field", "way_out"),
    [
        *(({field: None}, field, "not a field of this pipeline") for field in FOR_IMAGES),
        ({"upscale": 2}, "upscale", "not a field of this pipeline"),
        ({"output_format": "mp4"}, "output_format", "one of m4a, wav"),
        ({"num_frames": 1, "frame_rate": 120}, "num_frames", "0.04 s at least"),
        ({"num_frames": 10_000}, "num_frames", "1 to 241"),
        ({"guidance_scale": 1, "skip_guidance": None, "negative_prompt": "hum"}, "negative_prompt", "guidance_scale is 1"),
        ({"prompt": " "}, "prompt", "says nothing"),
    ],
)
def test_of_an_audio_alone_what_would_have_no_effect_is_refused(record: dict[str, Any], field: str, way_out: str):
    with pytest.raises(InvalidRequestError) as caught:
        audio_plan(**record)
    assert caught.value.field == field
    assert way_out in caught.value.message


def test_an_audio_is_made_anew_with_other_words_and_is_not_carried_on():
    request = parse_request({"prompt": "rain", "pipeline": "text_to_audio", "seed": 5}, family=SOUNDING)
    other = remix_request(request, prompt="thunder")
    assert (other.pipeline, other.prompt, other.seed) == ("text_to_audio", "thunder", 5)
    with pytest.raises(InvalidRequestError, match="audio file cannot be extended"):
        extend_request(request, prompt="thunder", num_frames=24, family=SOUNDING)


def test_a_family_without_audio_says_so_and_a_container_of_audio_names_its_pipeline():
    with pytest.raises(InvalidRequestError, match=r"audio.*miniature has none"):
        plan_of(SILENT, pipeline="text_to_audio")
    with pytest.raises(InvalidRequestError, match=r"wav.*pipeline text_to_audio"):
        plan_of(SOUNDING, output_format="wav")
