"""Every architecture's record names what exists."""

from dataclasses import fields
from typing import Annotated, get_args, get_origin, get_type_hints

import pytest

from aiprod_components.architectures import ARCHITECTURES, SUBPACKAGES
from aiprod_components.architectures.ltx2 import negative_prompt
from aiprod_components.families.architecture import COMMON_ARGS, Lazy
from aiprod_components.pipelines import PIPELINES
from aiprod_components.stage_table import STAGES
from deployments.config.settings import CommonArgs, FamilyArgs


@pytest.mark.parametrize("name", SUBPACKAGES)
def test_all_that_a_record_names_can_be_loaded(name):
    record = ARCHITECTURES[name]
    named = [value for field in fields(record) if isinstance(value := getattr(record, field.name), Lazy)]
    assert record.name == name and all(each.load() is not None for each in (*named, *record.stages.values()))
    assert record.stages.keys() <= STAGES.keys() and set(record.pipelines) <= PIPELINES.keys()


@pytest.mark.parametrize("name", [name for name in SUBPACKAGES if ARCHITECTURES[name].training])
def test_a_record_says_whether_its_training_learns_audio(name):
    record = ARCHITECTURES[name]
    assert record.trains_audio == (record.training.load().sound is not None)


def test_every_stage_and_pipeline_belongs_to_an_architecture():
    assert {stage for each in ARCHITECTURES.values() for stage in each.stages} == STAGES.keys()
    assert {pipeline for each in ARCHITECTURES.values() for pipeline in each.pipelines} == PIPELINES.keys()


def test_a_config_takes_the_extras_and_every_option_and_describes_each():
    options = {option for each in ARCHITECTURES.values() for option in each.options.names()}
    assert CommonArgs.model_fields.keys() == {"name", "shared_stages", *COMMON_ARGS}
    assert FamilyArgs.model_fields.keys() == {*CommonArgs.model_fields, *options}
    assert all(field.description for field in FamilyArgs.model_fields.values())


def test_options_of_one_name_have_one_type():
    kinds = {}
    for record in ARCHITECTURES.values():
        for option in record.options.names():
            hint = get_type_hints(record.options, include_extras=True)[option]
            kind = get_args(hint)[0] if get_origin(hint) is Annotated else hint
            assert kinds.setdefault(option, kind) == kind, option


@pytest.mark.slow
def test_the_negative_prompt_of_ltx2_is_that_of_diffusers_and_is_asked_for_once(tmp_path, monkeypatch):
    from diffusers.pipelines.ltx2.utils import DEFAULT_NEGATIVE_PROMPT

    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    ask = negative_prompt.negative_prompt.__wrapped__
    assert ask() == DEFAULT_NEGATIVE_PROMPT
    monkeypatch.setattr(negative_prompt, "CHILD_PROGRAM", "raise SystemExit(1)")
    assert ask() == DEFAULT_NEGATIVE_PROMPT
