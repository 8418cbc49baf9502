"""The limits of a model's licence are told before its download."""

import json
from contextlib import suppress

import pytest

from aiprod_components.errors import CheckpointError
from aiprod_components.hub.catalogue import CATALOGUE
from aiprod_components.hub.repositories import find_name
from tests.support.commands import run
from tests.support.hub import running_hub


def test_every_licence_that_is_not_open_source_has_limits():
    assert {each.licence.name for each in CATALOGUE.values() if not each.licence.limits} == {"Apache-2.0", "MIT"}


def test_the_list_of_models_has_each_limit_and_link():
    said = run("models").stdout
    listed = {each["name"]: each for each in json.loads(run("models", "--json").stdout)["catalogue"]}
    assert all(text in said for each in listed.values() for text in (each["licence_url"], *each["licence_limits"]))
    assert listed["hunyuan1.5-480p"]["licence"] == "Tencent Hunyuan Community" and "South Korea" in said


@pytest.mark.parametrize(("model", "is_gated", "times"), [("cogvideox-5b", False, 1), ("flux.1-dev", True, 1), ("mochi", False, 0)])
def test_limits_are_told_once_and_before_any_file_comes(model, is_gated, times, tmp_path, monkeypatch, caplog):
    published = CATALOGUE[model]
    (folder := tmp_path / "model").mkdir()
    for file in "ab":
        (folder / file).write_text(file)
    with running_hub(tmp_path / "cache", monkeypatch) as hub:
        hub.publish(published.repository, folder)
        hub.gated = {published.repository} if is_gated else set()
        for file in "ab":
            with suppress(CheckpointError):
                find_name(published.repository).fetch([file])
    assert hub.sent == ([] if is_gated else ["a", "b"])
    assert {caplog.text.count(text) for text in (published.licence.url, *published.licence.limits)} == {times}
