"""The table of models says of each pipeline what diffusers' class says."""

from inspect import signature

import diffusers
import pytest

from aiprod_components.architectures.diffusers.kinds import KINDS

PIPELINES = {each.name: each for kind in KINDS for each in (kind.pipeline, kind.image_pipeline, kind.prompt_pipeline) if each is not None}


@pytest.mark.parametrize("name", PIPELINES)
def test_a_pipeline_has_the_defaults_and_the_lora_loader_of_its_class(name):
    pipeline, real = PIPELINES[name], getattr(diffusers, name)
    arguments = signature(real.__call__).parameters
    assert pipeline.call_defaults == {argument: arguments[argument].default for argument in pipeline.call_defaults}
    assert pipeline.lora_loader == next((base.__name__ for base in real.__bases__ if base.__name__.endswith("LoraLoaderMixin")), None)


@pytest.mark.parametrize("kind", KINDS, ids=lambda kind: kind.title)
def test_a_model_of_videos_has_a_default_length(kind):
    assert ("num_frames" in kind.call_defaults) == (kind.max_frames > 1)
