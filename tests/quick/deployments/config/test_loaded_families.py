"""A family with a damaged folder: the API serves the others, and says what is wrong."""

import asyncio
from pathlib import Path

import pytest

from aiprod_components.architectures import make_family
from aiprod_components.errors import CheckpointError, UnavailableError, UnknownModelError
from deployments.config.families import load_families, redact_paths
from deployments.config.settings import ApiArgs, FamilyArgs
from deployments.jobs.records import COMPLETED
from deployments.service.catalogue import list_models
from deployments.service.parsing.body import Body
from deployments.service.parsing.request_reader import RequestReader
from tests.support.deployments.stages_here import Stages, ask, ended, working
from tests.support.wording import mentions


@pytest.fixture
def damaged(tmp_path):
    """The args of a family whose folder lacks its index."""
    (tmp_path / "secret" / "LTX-2.3").mkdir(parents=True)
    return {"name": "ltx2", "weights": str(tmp_path / "secret" / "LTX-2.3")}


def args_of(*families, data):
    return ApiArgs.model_validate({"families": families, "data": str(data)})


def reader_of(args):
    loaded = load_families(args)
    return RequestReader(loaded.families, load_errors=loaded.load_errors, default=loaded.default)


def asking(**fields):
    return Body({"prompt": "a red ball", **fields}, is_json=True)


def test_a_damaged_family_is_reported_without_its_path(damaged, tmp_path):
    loaded = load_families(args_of({"name": "miniature"}, damaged, data=tmp_path))
    assert loaded.names == ("miniature", "ltx2") and set(loaded.families) == {"miniature"}
    assert (
        loaded.load_errors["ltx2"].startswith("LTX-2.3 has no model_index.json")
        and "name the folder that holds it" in loaded.load_errors["ltx2"]
    )


@pytest.mark.parametrize("spelling", ["{at}", "{at}/", "{at}//", "{up}//./LTX-2.3", "./LTX-2.3"])
def test_no_spelling_of_the_path_is_shown(spelling, damaged, tmp_path, monkeypatch):
    folder = Path(damaged["weights"])
    monkeypatch.chdir(folder.parent)
    args = damaged | {"weights": spelling.format(at=folder, up=folder.parent)}
    assert (
        load_families(args_of({"name": "miniature"}, args, data=tmp_path)).load_errors["ltx2"].startswith("LTX-2.3 has no model_index.json")
    )


def test_paths_of_loras_and_prompt_enhancer_are_not_shown():
    family = FamilyArgs(name="ltx2", weights="/", loras="/secret/loras//", prompt_enhancer="/secret/gemma")
    assert redact_paths("/secret/loras/a.safetensors and /secret/gemma/config.json", family) == "loras/a.safetensors and gemma/config.json"


def test_any_error_of_one_family_leaves_the_others_served(damaged, tmp_path, monkeypatch):
    def break_down(*_args):
        raise ZeroDivisionError("division by zero")

    monkeypatch.setattr("aiprod_components.architectures.ltx2.family.make", break_down)
    loaded = load_families(args_of({"name": "miniature"}, damaged, data=tmp_path))
    assert set(loaded.families) == {"miniature"}
    assert mentions(loaded.load_errors["ltx2"], "ltx2 ... ZeroDivisionError: division by zero ... log")
    with pytest.raises(CheckpointError, match="cannot be loaded"):
        load_families(args_of(damaged, data=tmp_path))


def test_the_list_of_models_has_the_fault(damaged, tmp_path):
    models = list_models(reader_of(args_of({"name": "miniature"}, damaged, data=tmp_path)))
    assert [model["id"] for model in models["data"]] == ["miniature"]
    (gone,) = models["unavailable"]
    assert gone["id"] == "ltx2" and "model_index.json" in gone["reason"]
    assert list_models(RequestReader({"miniature": make_family("miniature")}))["unavailable"] == []


def test_requests_for_a_damaged_family_get_a_retryable_error(damaged, tmp_path):
    reader = reader_of(args_of({"name": "miniature"}, damaged, data=tmp_path))
    with pytest.raises(UnavailableError, match=r"model ltx2.*: LTX-2\.3 has no model_index\.json"):
        reader.read(asking(model="ltx2"))
    with pytest.raises(UnknownModelError, match="the models are miniature"):
        reader.read(asking(model="sora-2"))
    assert reader.read(asking()).family.name == "miniature"


def test_a_damaged_default_family_is_not_replaced_by_another(damaged, tmp_path):
    reader = reader_of(args_of(damaged, {"name": "miniature"}, data=tmp_path))
    with pytest.raises(UnavailableError):
        reader.read(asking())
    assert reader.read(asking(model="miniature")).family.name == "miniature"


def test_without_any_usable_family_the_api_does_not_start(damaged, tmp_path):
    with pytest.raises(CheckpointError, match=r"model_index\.json"):
        load_families(args_of(damaged, data=tmp_path))


def test_a_dispatcher_works_on_the_jobs_of_the_others(damaged, tmp_path, monkeypatch):
    async def run():
        async with working(args_of({"name": "miniature"}, damaged, data=tmp_path), Stages(), monkeypatch) as dispatcher:
            return await ended(dispatcher, ask(dispatcher, 1))

    assert asyncio.run(run()).status == COMPLETED
