"""A model's dialect adds, renames and omits the fields that its server gets."""

import json

import pytest

from aiprod_components.architectures.remote.dialect import write_form
from aiprod_components.errors import ConfigError, InvalidRequestError
from aiprod_components.pipelines import parse_request
from aiprod_components.pipelines.request.storage import dump_request, load_request
from deployments.service.parsing.body import Body
from deployments.service.parsing.request_reader import RequestReader
from tests.support.bodies import picture
from tests.support.components.architectures.remote.asking import ASKED, family_at


def form_of(dialect, png=None, **fields):
    family = family_at("http://h3", dialect=dialect)
    record, _ = dump_request(parse_request(ASKED | fields, family=family))
    (step,) = load_request(record, media=bytes, family=family).plan(family).steps
    return {name: part[1] for name, part in write_form(step.call, png, model=None, dialect=family.dialect, engine=family.engine).items()}


def test_fields_are_added_renamed_omitted_and_replaced():
    dialect = {
        "add": {"sound": True, "size": "720p", "task": "text"},
        "add_with_picture": {"task": None},
        "rename": {"fps": "rate", "input_reference": "image"},
        "omit": ["size", "num_frames", "negative_prompt"],
    }
    both = {"prompt": "a red ball", "seed": "3", "rate": "16", "sound": "true", "size": "720p"}
    assert form_of(dialect) == both | {"task": "text"}
    assert form_of(dialect, b"png") == both | {"image": b"png"}


def test_variables_keep_their_types_and_a_prompt_is_never_one():
    extra = {"text": "$prompt", "shape": ["$width", "$height", "$seconds"], "cfg": "$guidance_scale", "no": "$model", "price": "$$5"}
    form = form_of({"add": {"extra": extra}, "omit": ["prompt", "guidance_scale"]}, prompt="$seed", width=128, guidance_scale=4)
    assert json.loads(form["extra"]) == {"text": "$seed", "shape": [128, 64, 0.5625], "cfg": 4, "price": "$5"}


@pytest.mark.parametrize("field", ["negative_prompt", "num_inference_steps", "guidance_scale", "input_reference"])
def test_a_request_is_refused_if_its_server_would_not_get_a_field(field):
    fields, files = ({}, {field: picture()}) if field == "input_reference" else ({field: "4"}, {})
    reader = RequestReader({"h3": family_at("http://h3", dialect={"omit": [field]})})
    with pytest.raises(InvalidRequestError, match=f"takes no {field}") as refused:
        reader.read(Body({"prompt": "a red ball", **fields}, files=files, is_json=False))
    assert refused.value.field == field


def test_only_a_dialect_that_says_something_changes_the_fingerprint():
    dialects = (None, {}, {"add": {"flow_shift": 3}}, {"add": {"flow_shift": 5}})
    none, empty, *others = (family_at("http://h3", dialect=each).fingerprint for each in dialects)
    assert none == empty and len({none, *others}) == 3


@pytest.mark.parametrize(
    ("dialect", "said"),
    [
        ({"omit": ["frames"]}, "omit.*'frames'.*num_frames"),
        ({"omit": ["prompt"]}, "omit.*'prompt'"),
        ({"rename": {"rate": "fps"}}, "rename.*'rate'"),
        ({"rename": {"fps": "seed"}}, "rename.fps.*'seed'"),
        ({"rename": {"fps": "rate"}, "omit": ["fps"]}, "rename.*omit.*'fps'"),
        ({"add": {"fps": 24}}, "add.*'fps'.*omit"),
        ({"add_with_picture": {"a": [{"b": "$image"}]}}, r"add_with_picture.a.*'\$image'.*\$input_reference"),
        ({"body": "json"}, "body.*'json'"),
    ],
)
def test_a_wrong_dialect_is_refused_with_its_key_and_value(dialect, said):
    with pytest.raises(ConfigError, match=f"^dialect.{said}"):
        family_at("http://h3", dialect=dialect)
