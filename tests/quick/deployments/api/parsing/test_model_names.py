"""A model answers to its name on the hub, to its folder's, and to the operator's aliases."""

from dataclasses import replace
from pathlib import Path

import pytest
from pydantic import ValidationError

from deployments.config.settings import ApiArgs
from deployments.service.parsing.model_names import ModelNames
from deployments.service.parsing.request_reader import RequestReader
from testbed.servers.api import FAMILY
from tests.support.deployments.api.asking import made

HUB_NAME = "Wan-AI/Wan2.2-TI2V-5B-Diffusers"
SNAPSHOT = Path("/hub/models--Wan-AI--Wan2.2-TI2V-5B-Diffusers/snapshots", "a" * 40)
FOLDERS = {"wan": SNAPSHOT, "twin": SNAPSHOT, "copy": Path("/models/Qwen-Image")}
NAMES = ModelNames(
    {name: replace(FAMILY, name=name, weights=folder) for name, folder in FOLDERS.items()},
    unavailable=["mochi"],
    default="wan",
    aliases={"sora-2": "twin/distilled"},
)


@pytest.mark.parametrize(
    ("sent", "served"),
    [
        (HUB_NAME, "wan"),
        (HUB_NAME.lower(), "wan"),
        (f"{HUB_NAME}/native", "wan/native"),
        ("wan2.2-5b", "wan"),
        ("default", "wan"),
        ("twin", "twin"),
        ("sora-2", "twin/distilled"),
        ("sora-2/retake", "twin/retake"),
        ("Qwen/Qwen-Image", "copy"),
        ("/mnt/Qwen-Image/", "copy"),
        ("genmo/mochi-1-preview", "mochi"),
    ],
)
def test_a_model_has_several_names(sent, served):
    assert NAMES.resolve(sent) == served


@pytest.mark.parametrize("name", ["other/Wan2.2-TI2V-5B-Diffusers", "wan2.2-t2v", "wan/copy", "/"])
def test_the_name_of_another_model_is_not_taken_for_a_served_one(name):
    assert NAMES.resolve(name) == name


def test_every_route_knows_a_model_by_its_other_names(make_api):
    api = make_api(RequestReader({"miniature": FAMILY}, aliases={"org/Mini": "miniature"}))
    client = api.client()
    (listed,) = client.get("/v1/models").json()["data"]
    assert listed["aliases"] == ["org/Mini"]
    assert client.get("/v1/models/org/Mini").json() == listed
    assert client.get("/v1/models/org%2FMini").json() == listed
    assert client.get("/v1/model_info").json() == {"model_path": "org/Mini"}
    assert made(api, model="org/Mini", first_frame_model="org/Mini")["model"] == "miniature"
    unknown = client.get(f"/v1/models/{HUB_NAME}")
    assert unknown.status_code == 404 and HUB_NAME in unknown.json()["detail"]


def test_a_server_of_several_models_leaves_the_choice_to_sglangs_benchmark(make_api):
    api = make_api(RequestReader({"miniature": FAMILY, "twin": replace(FAMILY, name="twin")}))
    assert api.client().get("/v1/model_info").json() == {"model_path": None}


@pytest.mark.parametrize("aliases", [{"sora-2": "wan"}, {"Miniature": "miniature/distilled"}])
def test_an_alias_must_be_a_new_name_of_a_configured_model(aliases):
    with pytest.raises(ValidationError, match=next(iter(aliases))):
        ApiArgs.model_validate({"families": [{"name": "miniature"}], "aliases": aliases})
